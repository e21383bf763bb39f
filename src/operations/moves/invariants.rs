//! Checks each change of a move's state before it is logged. A violation fails the step, and
//! `pyql.source` shows the move as stopped.

use pyql_base::error::Result;
use pyql_base::invariant;
use pyql_catalog::source::Phase;
use pyql_engine::source::message::Position;

/// Checks a change of the phase and of the number that fences steps in the source.
pub(crate) fn check_transition((from, old): (Phase, u64), (to, new): (Phase, u64)) -> Result<()> {
    use Phase::{CuttingBack, CuttingOver, Following, HandedOver, Importing, Serving, Standby};
    // The log entry that makes the source a replica decides a cutover. It can arrive after the driver
    // has given up, so `Serving` can follow each phase in which the source accepts writes.
    let successors: &[Phase] = match from {
        Importing => &[Following, Standby, Serving],
        Following => &[Importing, CuttingOver, Serving],
        Standby => &[Importing, Serving],
        CuttingOver => &[Following, Serving],
        Serving => &[CuttingBack],
        CuttingBack => &[Following, Importing, Standby, Serving],
        HandedOver => &[],
    };
    invariant!(
        from == to || successors.contains(&to),
        "a move goes from phase {from:?} to {to:?}"
    )?;
    invariant!(
        old <= new,
        "the fencing number of a move goes back from {old} to {new}"
    )?;
    Ok(())
}

/// Checks that the change stream continues from a position, so that no change is applied twice.
pub(crate) fn check_advance(from: &Position, to: &Position) -> Result<()> {
    invariant!(
        from.origin == to.origin && from.offset <= to.offset,
        "the position in the change stream goes from {from:?} to {to:?}"
    )?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_return_to_the_source_only_through_a_cutback() {
        let check = |to, number| check_transition((Phase::Serving, 3), (to, number));
        assert!(check(Phase::CuttingBack, 3).is_ok() && check(Phase::Serving, 4).is_ok());
        assert!(check(Phase::Following, 4).is_err() && check(Phase::Importing, 4).is_err());
        assert!(check(Phase::CuttingBack, 2).is_err());
    }

    #[test]
    fn position_that_goes_back_or_to_another_server_stops_the_move() {
        let at = |origin: &str, offset| Position {
            origin: origin.to_owned(),
            offset,
        };
        assert!(check_advance(&at("a", 7), &at("a", 7)).is_ok());
        for next in [at("a", 6), at("b", 8)] {
            let error = check_advance(&at("a", 7), &next).unwrap_err();
            assert!(crate::failure::Failure::from(error).is_lasting());
        }
    }
}
