//! The framing of a link. An encrypted record carries a sequence of complete frames:
//!
//! ```text
//!   lane u8, form u8, length u16, body
//! ```
//! A payload larger than [`SMALL_MAX`] is fragmented into *pieces*, so that other frames can be
//! interleaved with them.

/// The maximum payload that a sender may send, and that a receiver reassembles.
pub(crate) const PAYLOAD_MAX: usize = 16 * 1024 * 1024;
/// The largest payload that is not fragmented.
pub(super) const SMALL_MAX: usize = 16 * 1024;
/// The size of the frame header.
pub(crate) const HEAD_BYTES: usize = 4;
/// The maximum number of lanes: each has one bit in a `u64`.
pub(crate) const LANES_MAX: usize = 64;

/// The acknowledgement flags of a shard's frame. They drive the [coalescing](super::coalesce).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct AckFlags {
    /// Whether the frame is ack-eliciting: the peer must acknowledge it. Such frames of one lane
    /// keep their order.
    pub(crate) asks: bool,
    /// Whether the frame acknowledges an ack-eliciting frame of the peer.
    pub(crate) answers: bool,
}

impl AckFlags {
    /// The flags of a frame that acknowledges, and needs no acknowledgement itself.
    pub(crate) const ANSWERS: Self = Self {
        asks: false,
        answers: true,
    };
}

/// The frame type.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// A complete payload.
    Whole(AckFlags),
    /// A piece of a large payload. More follow on this lane.
    Piece,
    /// The last piece.
    Last(AckFlags),
    /// A flow control credit: the number of bytes of pieces that the receiver has read. The sender
    /// may send that many more.
    Credit,
}

const ASKS: u8 = 1;
const ANSWERS: u8 = 2;
const PIECE: u8 = 4;
const LAST: u8 = 8;
const CREDIT: u8 = 16;

impl Form {
    fn to_bits(self) -> u8 {
        let bits = |ack_flags: AckFlags| {
            (u8::from(ack_flags.asks) * ASKS) | (u8::from(ack_flags.answers) * ANSWERS)
        };
        match self {
            Self::Whole(ack_flags) => bits(ack_flags),
            Self::Piece => PIECE,
            Self::Last(ack_flags) => LAST | bits(ack_flags),
            Self::Credit => CREDIT,
        }
    }

    fn from_bits(bits: u8) -> Option<Self> {
        let ack_flags = AckFlags {
            asks: bits & ASKS != 0,
            answers: bits & ANSWERS != 0,
        };
        match bits & !(ASKS | ANSWERS) {
            0 => Some(Self::Whole(ack_flags)),
            LAST => Some(Self::Last(ack_flags)),
            PIECE if bits == PIECE => Some(Self::Piece),
            CREDIT if bits == CREDIT => Some(Self::Credit),
            _ => None,
        }
    }
}

/// One frame of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) lane: usize,
    pub(crate) form: Form,
    pub(crate) body: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Appends the frame to a record, which must have space for it.
    pub(crate) fn write(self, record: &mut Vec<u8>) {
        let Self { lane, form, body } = self;
        debug_assert!(lane < LANES_MAX && body.len() <= usize::from(u16::MAX));
        let [high, low] = (body.len() as u16).to_be_bytes();
        record.extend([lane as u8, form.to_bits(), high, low]);
        record.extend_from_slice(body);
    }

    /// Parses and removes the first frame of a record. None if the record is malformed.
    pub(crate) fn read(record: &mut &'a [u8]) -> Option<Self> {
        let (&[lane, form, high, low], remainder) = record.split_first_chunk()?;
        let (body, remainder) =
            remainder.split_at_checked(u16::from_be_bytes([high, low]).into())?;
        *record = remainder;
        Some(Self {
            lane: lane.into(),
            form: Form::from_bits(form)?,
            body,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn forms() -> impl Iterator<Item = Form> {
        (0..=u8::MAX).filter_map(Form::from_bits)
    }

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let frames: Vec<_> = forms()
            .zip(0..)
            .map(|(form, lane)| Frame {
                lane,
                form,
                body: &[7; 300][..lane * 20],
            })
            .collect();
        assert_eq!(frames.len(), 10);
        let mut record = Vec::new();
        frames.iter().for_each(|frame| frame.write(&mut record));
        let mut remainder = &record[..];
        for frame in frames {
            assert_eq!(Frame::read(&mut remainder), Some(frame));
        }
        assert!(remainder.is_empty());
    }

    #[test]
    fn a_form_has_one_way_to_be_written() {
        for bits in 0..=u8::MAX {
            let form = Form::from_bits(bits);
            assert!(form.is_none_or(|form| form.to_bits() == bits));
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_read_to_their_end_or_refused(bytes in prop::collection::vec(0_u8..20, 0..100)) {
            let mut remainder = &bytes[..];
            while !remainder.is_empty() {
                let before = remainder.len();
                if Frame::read(&mut remainder).is_none() {
                    break;
                }
                prop_assert!(remainder.len() < before);
            }
        }
    }
}
