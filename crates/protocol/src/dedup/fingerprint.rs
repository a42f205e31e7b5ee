//! Call fingerprints, which show that a client has reused an id for another call.
//!
//! Rule: **Reused ids** (retries).
//!
//! A fingerprint decides nothing about execution: a request with a known id is never executed,
//! whatever its fingerprint. It only turns the reply into a refusal.
//!
//! The client of a refused retry would repeat the call under a new id. So a fingerprint hashes each
//! argument by itself, and only those that both tries have are compared. Equal values have equal
//! hashes, so a collision can only hide a difference.

use crate::blob::Blob;

/// The size of the hash of a method.
const METHOD_BYTES: usize = 4;

/// The size of an argument: two bytes for the hash of its name, and four for that of its value.
const ARGUMENT_BYTES: usize = 6;

/// How many arguments of a call are compared.
const ARGUMENTS_MAX: usize = 32;

/// The hashes of a call's method and of its arguments. The default fits every call.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Fingerprint(Blob);

impl Fingerprint {
    /// Takes the hash of the method, and for each argument those of its name and its value.
    pub fn new(method: u32, arguments: &mut [(u16, u32)]) -> Self {
        let mut bytes = [0; METHOD_BYTES + ARGUMENTS_MAX * ARGUMENT_BYTES];
        let (head, places) = bytes.split_at_mut(METHOD_BYTES);
        head.copy_from_slice(&method.to_le_bytes());
        arguments.sort_unstable();
        // Arguments whose names collide could be taken for each other, so they are left out.
        let by_name = arguments.chunk_by(|one, other| one.0 == other.0);
        let distinct = by_name.filter(|same| same.len() == 1).flatten();
        let mut len = METHOD_BYTES;
        for ((name, value), place) in distinct.zip(places.as_chunks_mut::<ARGUMENT_BYTES>().0) {
            place[..2].copy_from_slice(&name.to_le_bytes());
            place[2..].copy_from_slice(&value.to_le_bytes());
            len += ARGUMENT_BYTES;
        }
        Self(bytes[..len].into())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether the `stored` fingerprint has another method, or another value for an argument.
    pub(super) fn contradicts(&self, stored: &[u8]) -> bool {
        let both = split(&self.0).zip(split(stored));
        both.is_some_and(|((method, arguments), (stored_method, stored))| {
            let differs = |one: &HashedArgument| {
                let mut same_name = stored.iter().filter(|other| other[..2] == one[..2]);
                same_name.any(|other| other != one)
            };
            method != stored_method || arguments.iter().any(differs)
        })
    }
}

type HashedArgument = [u8; ARGUMENT_BYTES];

fn split(fingerprint: &[u8]) -> Option<(&[u8; METHOD_BYTES], &[HashedArgument])> {
    let (method, arguments) = fingerprint.split_first_chunk()?;
    Some((method, arguments.as_chunks().0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_method_and_the_arguments_of_both_tries_are_compared() {
        let first = Fingerprint::new(1, &mut [(1, 5), (2, 6)]);
        for (retry, is_other) in [
            (Fingerprint::new(1, &mut [(2, 6), (1, 5)]), false),
            (Fingerprint::new(1, &mut [(1, 5), (3, 7)]), false),
            (Fingerprint::new(1, &mut [(1, 5), (1, 7)]), false),
            (Fingerprint::new(1, &mut []), false),
            (Fingerprint::default(), false),
            (Fingerprint::new(1, &mut [(1, 500), (3, 7)]), true),
            (Fingerprint::new(2, &mut []), true),
        ] {
            assert_eq!(retry.contradicts(first.bytes()), is_other, "{retry:?}");
            assert_eq!(first.contradicts(retry.bytes()), is_other, "{retry:?}");
        }
    }
}
