//! The bytes that version 0.5 stores and sends. They contain openraft's types, which a new version
//! of that library may change.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::{decode_inner, encode_inner};
use crate::message::{Request, Response};
use crate::raft::{Entry, SnapshotMeta, Vote};

/// The parts of the samples, each of which may contain later parts.
const PARTS: [(&[u8], &[u8]); 7] = [
    (b"<meta>", b"\x83\xablast_log_id<id>\xaflast_membership\x82\xa6log_id<id>\xaamembership<members>\xabsnapshot_id"),
    (b"<entry>", b"\x82\xa6log_id<id>\xa7payload"),
    (b"<members>", b"\x82\xa7configs\x92\x91\x01\x92\x01\x02\xa5nodes\x83\x01\x80\x02\x80\x03\x80"),
    (b"<vote>", b"\x82<leader>\xa9committed\xc3"),
    (b"<id>", b"\x82<leader>\xa5index\x07"),
    (b"<leader>", b"\xa9leader_id\x82\xa4term\x05\xa7node_id\x02"),
    (b"<second>", b"\x82\xa4secs\x01\xa5nanos\x00"),
];

fn expand(sample: &[u8]) -> Vec<u8> {
    let mut bytes = sample.to_vec();
    for (name, part) in PARTS {
        while let Some(at) = bytes.windows(name.len()).position(|window| window == name) {
            bytes.splice(at..at + name.len(), part.iter().copied());
        }
    }
    bytes
}

#[track_caller]
fn assert_rewritten<T: Serialize + DeserializeOwned>(old: &[u8], new: &[u8]) {
    let written = encode_inner(&decode_inner::<T>(&expand(old)).unwrap()).unwrap();
    let text = |bytes: Vec<u8>| bytes.escape_ascii().to_string();
    assert_eq!(text(written), text(expand(new)));
}

#[track_caller]
fn assert_unchanged<T: Serialize + DeserializeOwned>(sample: &[u8]) {
    assert_rewritten::<T>(sample, sample);
}

#[test]
fn votes_entries_and_snapshots_are_stored_as_in_version_0_5() {
    assert_unchanged::<Vote>(b"<vote>");
    assert_unchanged::<Entry>(b"<entry>\xa5Blank");
    assert_unchanged::<Entry>(b"<entry>\x81\xaaMembership<members>");
    assert_unchanged::<Entry>(b"<entry>\x81\xa6Normal\xc4\x0e\x81\xabTruncateLog\x03");
    assert_rewritten::<SnapshotMeta>(b"<meta>\xa2id", b"<meta>\xa0");
}

#[test]
fn requests_are_sent_as_in_version_0_5() {
    assert_unchanged::<Request>(
        b"\x81\xa6Append\x92\x09\x84\xa4vote<vote>\xabprev_log_id<id>\
          \xa7entries\x91<entry>\xa5Blank\xadleader_commit\xc0",
    );
    assert_unchanged::<Request>(
        b"\x81\xa8Snapshot\x92\x09\x85\xa4vote<vote>\xa4meta<meta>\xa2id\
          \xa6offset\x00\xa4data\xc4\x01x\xa4done\xc3",
    );
    assert_unchanged::<Request>(
        b"\x81\xa4Vote\x93\x09\x83\xa4vote<vote>\xablast_log_id<id>\
          \xb8leadership_transfer_from\xc0\xc0",
    );
}

#[test]
fn responses_are_sent_as_in_version_0_5() {
    assert_unchanged::<Response>(b"\x81\xa6Append\x81\xa2Ok\xa7Success");
    assert_unchanged::<Response>(b"\x81\xa6Append\x81\xa2Ok\xa8Conflict");
    assert_unchanged::<Response>(b"\x81\xa6Append\x81\xa2Ok\x81\xaaHigherVote<vote>");
    assert_unchanged::<Response>(b"\x81\xa8Snapshot\x81\xa2Ok\x81\xa4vote<vote>");
    assert_unchanged::<Response>(
        b"\x81\xa4Vote\x92\x81\xa2Ok\x83\xa4vote<vote>\xacvote_granted\xc3\
          \xablast_log_id<id><second>",
    );
}
