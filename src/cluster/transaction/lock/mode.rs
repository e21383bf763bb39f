//! Lock modes and their conflicts.

/// The mode in which a key is locked. `KeyShare` to `Update` correspond to
/// PostgreSQL's row locks for statements that write. `ForNoKeyUpdate` and
/// `ForUpdate` have the same strength, but their owner only locks the row and
/// does not change it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub enum Mode {
    /// `FOR KEY SHARE`, and the check of a foreign key: the key must go on existing.
    KeyShare = 1,
    /// `FOR SHARE`: nobody else may change the row. On a table, nobody else may write.
    Share = 1 << 1,
    /// An UPDATE that keeps the key.
    NoKeyUpdate = 1 << 2,
    /// A write that inserts or deletes the key. On a table, exclusive access.
    Update = 1 << 3,
    /// `SELECT … FOR NO KEY UPDATE`.
    ForNoKeyUpdate = 1 << 4,
    /// `SELECT … FOR UPDATE`.
    ForUpdate = 1 << 5,
    /// A point write that does not change the key. Compatible with other point
    /// writes.
    Point = 1 << 6,
    /// A point write that inserts or deletes the key. Compatible with other
    /// point writes.
    PointKey = 1 << 7,
    /// On a table: the owner writes some of its rows.
    Intent = 1 << 8,
    /// On a table: the owner locks some of its rows.
    RowShare = 1 << 9,
    /// Waits for owners that may change the row with this key, but blocks nobody once granted.
    Look = 1 << 10,
}

/// The number of modes.
pub(super) const MODES: usize = 11;

const KEY_SHARE: u16 = Mode::KeyShare as u16;
const SHARE: u16 = Mode::Share as u16;
const NO_KEY: u16 = Mode::NoKeyUpdate as u16 | Mode::ForNoKeyUpdate as u16;
const UPDATE: u16 = Mode::Update as u16 | Mode::ForUpdate as u16;
const POINT: u16 = Mode::Point as u16;
const POINT_KEY: u16 = Mode::PointKey as u16;
const INTENT: u16 = Mode::Intent as u16;

impl Mode {
    /// Every mode, in the order of its bit. Prepared transactions store these bits in the log.
    pub const ALL: [Mode; MODES] = [
        Mode::KeyShare,
        Mode::Share,
        Mode::NoKeyUpdate,
        Mode::Update,
        Mode::ForNoKeyUpdate,
        Mode::ForUpdate,
        Mode::Point,
        Mode::PointKey,
        Mode::Intent,
        Mode::RowShare,
        Mode::Look,
    ];

    /// PostgreSQL's name for the table lock that is most like this lock of a table.
    pub(super) fn name_on_table(self) -> &'static str {
        match self {
            Mode::Look | Mode::KeyShare => "AccessShareLock",
            Mode::RowShare => "RowShareLock",
            Mode::Intent | Mode::Point | Mode::PointKey => "RowExclusiveLock",
            Mode::Share => "ShareLock",
            Mode::NoKeyUpdate | Mode::ForNoKeyUpdate => "ShareRowExclusiveLock",
            Mode::Update | Mode::ForUpdate => "AccessExclusiveLock",
        }
    }

    /// Returns the modes of other owners that conflict with this one.
    pub(super) fn conflicting(self) -> Modes {
        Modes(match self {
            Mode::KeyShare => UPDATE | POINT_KEY,
            Mode::Share => NO_KEY | UPDATE | POINT | POINT_KEY | INTENT,
            Mode::NoKeyUpdate | Mode::ForNoKeyUpdate => SHARE | NO_KEY | UPDATE | POINT | POINT_KEY,
            Mode::Update | Mode::ForUpdate => !(Mode::Look as u16),
            Mode::Point => SHARE | NO_KEY | UPDATE,
            Mode::PointKey => KEY_SHARE | SHARE | NO_KEY | UPDATE,
            Mode::Intent => SHARE | UPDATE,
            Mode::RowShare => UPDATE,
            Mode::Look => Mode::NoKeyUpdate as u16 | Mode::Update as u16 | POINT | POINT_KEY,
        })
    }

    /// Whether the owner of a lock in this mode may change the row with the
    /// key.
    pub(super) fn writes(self) -> bool {
        self == Mode::NoKeyUpdate || self == Mode::Point || self.changes_key()
    }

    /// Whether the owner of a lock in this mode may insert or delete the key.
    pub(super) fn changes_key(self) -> bool {
        matches!(self, Mode::Update | Mode::PointKey)
    }

    pub(super) fn number(self) -> usize {
        (self as u16).trailing_zeros() as usize
    }
}

/// A set of modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Modes(pub(super) u16);

impl Modes {
    pub(super) fn of(mode: Mode) -> Modes {
        Modes(mode as u16)
    }

    pub(super) fn conflicts(self, mode: Mode) -> bool {
        self.0 & mode.conflicting().0 != 0
    }

    pub(super) fn has(self, mode: Mode) -> bool {
        self.0 & mode as u16 != 0
    }

    pub(super) fn all(self) -> impl Iterator<Item = Mode> {
        Mode::ALL.into_iter().filter(move |mode| self.has(*mode))
    }

    pub(super) fn add(&mut self, mode: Mode) {
        self.0 |= mode as u16;
    }

    /// Returns the bit positions of the modes in this set; see
    /// [`Mode::number`].
    pub(super) fn numbers(self) -> impl Iterator<Item = usize> {
        (0..MODES).filter(move |number| self.0 >> number & 1 == 1)
    }
}
