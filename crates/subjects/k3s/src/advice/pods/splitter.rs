//! Cuts a stream of JSON into its objects, so that a list of any length is parsed one pod at a time.

use super::PodReadError;

/// Maximum size of one Kubernetes object as JSON. This is well above 1.5 MiB, the most that etcd stores by default.
const MAX_OBJECT_BYTES: usize = 4 * 1024 * 1024;

/// Finds the objects at one nesting depth. It does not validate the JSON; the parser that gets each object does.
#[derive(Debug, Default)]
pub(super) struct JsonSplitter {
    /// The nesting depth of the objects to extract: how many `{` and `[` enclose them.
    object_depth: usize,
    depth: usize,
    in_string: bool,
    is_after_backslash: bool,
    current_object: Vec<u8>,
    /// The JSON outside the extracted objects. A `0` replaces each object, so that a list's remaining fields can still
    /// be parsed.
    rest: Vec<u8>,
}

impl JsonSplitter {
    /// Creates a splitter for the items of `{"items": [ITEM, ITEM]}`.
    pub(super) fn for_list() -> Self {
        Self { object_depth: 2, ..Self::default() }
    }

    /// Creates a splitter for a Kubernetes watch stream, in which each event is a top-level JSON object.
    pub(super) fn for_watch_stream() -> Self {
        Self::default()
    }

    /// Reads the next chunk of the stream, and calls `on_object` for each JSON object that ends in this chunk.
    pub(super) fn feed(
        &mut self,
        bytes: &[u8],
        mut on_object: impl FnMut(&[u8]) -> Result<(), PodReadError>,
    ) -> Result<(), PodReadError> {
        for &byte in bytes {
            let was_inside = self.depth > self.object_depth;
            match byte {
                _ if self.is_after_backslash => self.is_after_backslash = false,
                b'"' => self.in_string = !self.in_string,
                b'\\' => self.is_after_backslash = self.in_string,
                b'{' | b'[' if !self.in_string => self.depth += 1,
                b'}' | b']' if !self.in_string => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }

            let is_inside = self.depth > self.object_depth;
            if was_inside || is_inside {
                self.current_object.push(byte);
            } else {
                self.rest.push(byte);
            }
            if was_inside && !is_inside {
                on_object(&std::mem::take(&mut self.current_object))?;
                self.rest.push(b'0');
            }
        }

        if self.current_object.len().max(self.rest.len()) > MAX_OBJECT_BYTES {
            return Err(PodReadError::Response(format!(
                "the API server sent an object of over {MAX_OBJECT_BYTES} bytes"
            )));
        }
        Ok(())
    }

    /// The JSON outside the extracted objects, with a `0` in place of each.
    pub(super) fn remaining_json(&self) -> &[u8] {
        &self.rest
    }
}
