//! The pieces of a large transaction for delivery. They are read from the log
//! one at a time, on the thread that applies them.

use std::sync::Arc;

use pyql_types::piece;
use pyql_types::piece::{Piece, Pieces};
use pyql_types::write::Write;

use super::command::{Command, PieceList};
use super::raft;
use super::store::Store;

/// Reads the pieces that a last entry names.
pub(super) struct LogPieces {
    store: Store,
    pieces: Vec<Piece>,
}

impl LogPieces {
    pub(super) fn of(store: &Store, pieced: &PieceList) -> Arc<dyn Pieces> {
        Arc::new(LogPieces {
            store: store.clone(),
            pieces: pieced.pieces.clone(),
        })
    }
}

impl Pieces for LogPieces {
    fn count(&self) -> usize {
        self.pieces.len()
    }

    fn read(&self, place: usize) -> Result<Vec<Write>, String> {
        let Some(Piece { index, changes }) = self.pieces.get(place) else {
            return Err(format!("there is no piece {place}"));
        };
        let entry = self.store.entry_now(index.0)?;
        match raft::command(&entry).map(Arc::as_ref) {
            Some(Command::Piece(piece)) => {
                piece::unpack(&piece.bytes, *changes).map_err(|error| error.to_string())
            }
            _ => Err(format!("entry {index} is not a piece")),
        }
    }
}
