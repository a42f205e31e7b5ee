//! The actors that a partial restore or export concerns. The pages of an actor come with it.

use super::repository::IndexEntry;
use crate::gen_server::tenant::TenantKeys;
use crate::node::admin::commands::backup::SelectionArguments;
use crate::node::admin::requests::backup::{Key, key_of};
use crate::protocol::types::is_page;

pub(super) const NO_SUCH_ACTOR: &str = "the point has no such actor; check the type and the key, \
    or choose another point with --at";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ActorSelection {
    Actor {
        actor_type: String,
        key: String,
    },
    Prefix {
        actor_type: Option<String>,
        prefix: String,
    },
    Tenant(TenantKeys),
}

impl ActorSelection {
    /// None stands for all actors.
    pub(super) fn parse(arguments: &SelectionArguments) -> Result<Option<Self>, String> {
        let SelectionArguments {
            actor_type,
            key,
            prefix,
            tenant,
            separator,
        } = arguments.clone();
        if let Some((name, separator)) = tenant.zip(separator) {
            let tenant = TenantKeys::new(&name, separator).map_err(|error| error.to_string())?;
            return Ok(Some(Self::Tenant(tenant)));
        }
        let problem = match (actor_type, key, prefix) {
            (None, None, None) => return Ok(None),
            (Some(actor_type), Some(key), _) => return Ok(Some(Self::Actor { actor_type, key })),
            (None, Some(_), _) => "--key needs --type",
            (Some(_), None, None) => "--type needs --key or --prefix; --prefix '' is all its keys",
            (None, None, Some(prefix)) if prefix.is_empty() => {
                "an empty --prefix needs --type; omit both for the whole cluster"
            }
            (actor_type, None, Some(prefix)) => {
                return Ok(Some(Self::Prefix { actor_type, prefix }));
            }
        };
        Err(problem.to_owned())
    }

    /// Whether a key is selected. `entry` is its entry in a point, which names the actor of a page.
    pub(super) fn contains(&self, key: &Key, entry: Option<&IndexEntry>) -> bool {
        let actor = entry
            .and_then(|entry| entry.actor.as_deref())
            .unwrap_or(key);
        match self {
            Self::Actor { actor_type, key } => actor.name() == key && has_type(actor, actor_type),
            _ if is_page(actor.kind()) => false,
            Self::Prefix { actor_type, prefix } => {
                actor.name().starts_with(prefix)
                    && actor_type.iter().all(|name| has_type(actor, name))
            }
            Self::Tenant(tenant) => tenant.contains(actor.name()),
        }
    }
}

fn has_type(key: &Key, name: &str) -> bool {
    key_of(name, key.name()).is_ok_and(|named| named == *key)
}
