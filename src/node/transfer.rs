//! The node's side of `export` and `import`: see `transfer/mod.rs`.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use crate::call;
use crate::error::CallError;
use crate::protocol::SHARDS;
use crate::protocol::engine::{ListedBackup, Selection};
use crate::protocol::types::{ActorKind, Key, KeyRef};
use crate::runtime::disk_writer::DiskWriter;
use crate::runtime::handle::messages::ToShard;
use crate::runtime::handle::shard_of;
use crate::transfer::{
    self, CONTENT_BYTES_MAX, ExportCursor, Imported, SERVERS_MAX, Saved, TransferReply,
    TransferRequest,
};

use super::Node;
use super::names::next_range;

impl Node {
    /// Executes a transfer request. An error is permanent: no retry will succeed.
    pub(super) async fn transfer(&self, request: TransferRequest) -> Result<TransferReply, String> {
        match request {
            TransferRequest::Export {
                from,
                allows_incomplete,
            } => checked(self.export_page(from).await?, allows_incomplete),
            TransferRequest::Import { servers, .. } if servers.len() > SERVERS_MAX => Err(format!(
                "got {} actors at once; expected at most {SERVERS_MAX}",
                servers.len()
            )),
            TransferRequest::Import { servers, replaces } => {
                let imports = servers
                    .iter()
                    .map(|server| self.import_actor(server, replaces));
                Ok(TransferReply::Imported(join_all(imports).await))
            }
        }
    }

    async fn export_page(&self, cursor: Option<ExportCursor>) -> Result<TransferReply, String> {
        let (shard, from) = cursor.map_or((0, 0), |it| (it.shard as usize, it.from));
        if shard >= SHARDS || from == u64::MAX {
            return Err("this export has ended already".to_owned());
        }
        let page = match self
            .shared
            .keys(shard, ActorKind(0), from, Selection::backups())
            .await
        {
            Ok(page) => page,
            Err(error) => return Ok(TransferReply::Later(error.to_string())),
        };
        let view = self.view();
        let cluster = view.cluster.0;
        if cursor.is_some_and(|it| it.cluster != cluster) {
            return Err(format!(
                "{} is in another cluster now; export again",
                self.name()
            ));
        }
        let missing = view.missing_nodes();
        let missing = Vec::from_iter(
            missing
                .iter()
                .filter(|_| page.is_incomplete)
                .map(ToString::to_string),
        );
        if page.is_incomplete && missing.is_empty() {
            return Ok(TransferReply::Later(
                "the missing nodes are just coming back".to_owned(),
            ));
        }
        let backups = page
            .backups
            .ok_or("a member runs a release without 'export'; upgrade all nodes first")?;
        let remembered = self
            .shared
            .writer()
            .map(DiskWriter::types)
            .unwrap_or_default();
        let names = view.hosts.keys().map(String::as_str);
        let names = names.chain(remembered.iter().map(|name| name.as_str()));
        let types = names.map(|name| (ActorKind::of(name), name)).collect();
        let servers = backups.iter().map(|backup| saved(backup, &types));
        let (shard, from) = next_range(shard, page.to);
        let next = (shard < SHARDS).then_some(ExportCursor {
            cluster,
            shard: shard as u32,
            from,
        });
        Ok(TransferReply::Exported {
            servers: servers.collect::<Result<_, _>>()?,
            next,
            missing,
        })
    }

    async fn import_actor(&self, saved: &Saved, replaces: bool) -> Imported {
        if let Err(reason) = Key::check(&saved.key) {
            return Imported::Refused(CallError::Key(reason).to_string());
        }
        if saved.content.approx_bytes() > CONTENT_BYTES_MAX {
            return Imported::Refused(format!("it has more than {CONTENT_BYTES_MAX} bytes"));
        }
        let key = KeyRef::new(kind_of(&saved.server), &saved.key);
        match self
            .ask(
                key,
                call::import(replaces, &transfer::serialize(&saved.content)),
            )
            .await
        {
            Ok(existed) => {
                // The import has activated the actor. Passivate it, because a million active actors
                // would fill this node's memory.
                self.shared.shards[shard_of(key)]
                    .inbox
                    .push(ToShard::Passivate(key.to_key()));
                if existed {
                    Imported::Existed
                } else {
                    Imported::New
                }
            }
            Err(CallError::NotHosted) => {
                let hosted = self.view().hosts.into_keys().collect::<Vec<_>>().join(", ");
                Imported::Refused(format!(
                    "no node hosts the type '{}', only: {hosted}",
                    saved.server
                ))
            }
            Err(error @ CallError::Full) => Imported::Refused(error.to_string()),
            Err(error) if error.is_temporary() => Imported::Later(error.to_string()),
            Err(error) => Imported::Refused(error.to_string()),
        }
    }
}

/// Turns an incomplete page into an error for an older shell, which would mistake it for a complete
/// one.
fn checked(reply: TransferReply, allows_incomplete: bool) -> Result<TransferReply, String> {
    match &reply {
        TransferReply::Exported { missing, .. } if !missing.is_empty() && !allows_incomplete => {
            Err(format!(
                "the export would be incomplete, since these nodes are missing: {}; start them, or export with the shell of a later release",
                missing.join(", ")
            ))
        }
        _ => Ok(reply),
    }
}

fn saved(backup: &ListedBackup, types: &BTreeMap<ActorKind, &str>) -> Result<Saved, String> {
    let version = call::Version {
        generation: backup.gen_.0,
        number: backup.ver,
    };
    Saved::of_backup(&backup.key, version, &backup.data, types)
}

/// The kind of an actor type, from its name or from the hash that [`saved`] exports in place of an
/// unknown name.
fn kind_of(server: &str) -> ActorKind {
    let hash = server.strip_prefix('#').filter(|digits| digits.len() == 8);
    let hash = hash.and_then(|digits| u32::from_str_radix(digits, 16).ok());
    hash.map_or_else(|| ActorKind::of(server), ActorKind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_shell_gets_an_error_in_place_of_an_incomplete_page() {
        let page = |missing: &[&str]| TransferReply::Exported {
            servers: Vec::new(),
            next: None,
            missing: missing.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(checked(page(&[]), false), Ok(page(&[])));
        assert_eq!(checked(page(&["a@h"]), true), Ok(page(&["a@h"])));
        let error = checked(page(&["a@h", "b@h"]), false).expect_err("it is refused");
        assert!(error.contains("missing: a@h, b@h;"), "{error}");
    }
}
