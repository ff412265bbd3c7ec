//! `[tcp.NAME]`: agents that listen on TCP as well as on their Unix socket. This is off by default.

use super::ConfigError;
use super::settings::TcpSettings;
use crate::Inputs;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use zeta_bft_core::protocol::types::PersonaId;
use zeta_bft_harness::settings::PersonaSettings;
use zeta_bft_settings::merged::Located;
use zeta_bft_settings::toml_source::unknown_word_hint;

/// Reads each `[tcp.NAME]`. Rejects an address that other agents could not connect to, or that two agents share.
pub(super) fn from_inputs(
    inputs: &Inputs,
    personas: &BTreeMap<PersonaId, PersonaSettings>,
) -> Result<BTreeMap<PersonaId, TcpSettings>, ConfigError> {
    let known: Vec<_> = personas.keys().map(PersonaId::as_str).collect();
    let mut agents = BTreeMap::new();
    let mut taken: BTreeMap<SocketAddr, PersonaId> = BTreeMap::new();

    for (name, header) in inputs.keys_with_locations(|file| &file.tcp) {
        let Some(persona) = personas.keys().find(|persona| persona.as_str() == name).cloned() else {
            return header.refuse_with_remark(format!("unknown persona `{name}`"), unknown_word_hint(name, &known));
        };
        let table = inputs.subtable(|file| file.tcp.get(name));
        let Some(listen) = table.get(|agent| &agent.listen) else {
            return header.refuse(format!("[tcp.{name}] has no `listen`"));
        };

        let address = table.get(|agent| &agent.address);
        for (key, at) in [("listen", Some(&listen)), ("address", address.as_ref())] {
            if let Some(at) = at
                && at.value.port() == 0
            {
                return at.refuse(format!("`{key}` needs a fixed port, not 0"));
            }
        }
        let address = match address {
            Some(Located { value, location: place }) if value.ip().is_unspecified() => {
                return place
                    .refuse(format!("{value} is a wildcard address: use one that other agents can connect to"));
            }
            None if listen.value.ip().is_unspecified() => {
                let message = format!("other agents cannot connect to the wildcard address {}", listen.value);
                return listen.refuse(message + ": also set `address`");
            }
            Some(at) => *at.value,
            None => *listen.value,
        };

        for used in [*listen.value, address] {
            if let Some(first) = taken.insert(used, persona.clone())
                && first != persona
            {
                let message = format!("{first} and {name} both use address {used}: give each its own");
                return listen.refuse(message);
            }
        }
        agents.insert(persona, TcpSettings { listen: *listen.value, address });
    }

    Ok(agents)
}
