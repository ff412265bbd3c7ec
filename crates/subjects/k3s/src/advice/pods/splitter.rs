//! Cuts a stream of JSON into its objects, so that a list of any length is parsed one pod at a time.

use super::PodReadError;

/// Maximum size of one Kubernetes object as JSON. This is well above 1.5 MiB, the most that etcd stores by default.
const MAX_OBJECT: usize = 4 * 1024 * 1024;

/// Finds the objects at one nesting depth. It does not validate the JSON; the parser that gets each object does.
#[derive(Debug, Default)]
pub(super) struct JsonSplitter {
    /// The nesting depth of the objects to extract: how many `{` and `[` enclose them.
    wanted: usize,
    depth: usize,
    in_string: bool,
    escaped: bool,
    object: Vec<u8>,
    /// The JSON outside the extracted objects. A `0` replaces each object, so that a list's remaining fields can still
    /// be parsed.
    rest: Vec<u8>,
}

impl JsonSplitter {
    /// Creates a splitter for the items of `{"items": [ITEM, ITEM]}`.
    pub(super) fn for_list() -> Self {
        Self { wanted: 2, ..Self::default() }
    }

    /// Creates a splitter for a Kubernetes watch stream, in which each event is a top-level JSON object.
    pub(super) fn for_watch_stream() -> Self {
        Self::default()
    }

    /// Reads the next chunk of the stream, and calls `found` for each JSON object that ends in this chunk.
    pub(super) fn feed(
        &mut self,
        bytes: &[u8],
        mut found: impl FnMut(&[u8]) -> Result<(), PodReadError>,
    ) -> Result<(), PodReadError> {
        for &byte in bytes {
            let was_inside = self.depth > self.wanted;
            match byte {
                _ if self.escaped => self.escaped = false,
                b'"' => self.in_string = !self.in_string,
                b'\\' => self.escaped = self.in_string,
                b'{' | b'[' if !self.in_string => self.depth += 1,
                b'}' | b']' if !self.in_string => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }

            let is_inside = self.depth > self.wanted;
            if was_inside || is_inside {
                self.object.push(byte);
            } else {
                self.rest.push(byte);
            }
            if was_inside && !is_inside {
                found(&std::mem::take(&mut self.object))?;
                self.rest.push(b'0');
            }
        }

        if self.object.len().max(self.rest.len()) > MAX_OBJECT {
            return Err(PodReadError::Response(format!("the API server sent an object of over {MAX_OBJECT} bytes")));
        }
        Ok(())
    }

    /// The JSON outside the extracted objects, with a `0` in place of each.
    pub(super) fn remaining_json(&self) -> &[u8] {
        &self.rest
    }
}
