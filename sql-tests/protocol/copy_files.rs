//! Generates statements of COPY FROM with their files. Most are nearly valid.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// The table that the statements fill.
pub(super) const TABLE: &str =
    "CREATE TABLE filled (a text CHECK (a <> 'no'), b text DEFAULT 'usual', i int)";

const LINE_ENDS: [&[u8]; 3] = [b"\n", b"\r", b"\r\n"];

/// The number of bytes after which a server begins to read a file that has not ended.
const BATCH_BYTES: usize = 256 * 1024;

/// Each encoding with a letter. That of SJIS ends with the byte of a backslash.
const ENCODINGS: [(&str, &[u8]); 4] = [
    ("UTF8", "é".as_bytes()),
    ("UTF8", "😀".as_bytes()),
    ("LATIN1", b"\xe9"),
    ("SJIS", b"\x95\x5c"),
];

/// Parts that have a meaning in some format or place.
#[rustfmt::skip]
const SPECIAL: &[&[u8]] = &[
    b"\n", b"\r", b"\r\n", b"\\", b"\\\\", b"\\.", b"\\.\n", b"\\.\r", b"\\.\r\n", b".", b"\"", b"\"\"",
    b"'", b"\\\"", b",", b"\t", b"|", b" ", b"\\N", b"\\D", b"\\n", b"\\x4", b"\\101", b"\\0", b"\\xe9",
    b"\\\n", b"\\\r", b"\0", b"\xff", b"no",
];

struct Syntax {
    is_csv: bool,
    delimiter: u8,
    quote: u8,
    letter: &'static [u8],
    /// The probability that a part of a file is [special](SPECIAL).
    noise: f64,
}

/// Returns a statement and a file in the text or CSV format.
pub(super) fn lines(random: &mut StdRng) -> (String, Vec<u8>) {
    let is_csv = random.random_bool(0.5);
    let (encoding, letter) = pick(random, &ENCODINGS);
    let syntax = Syntax {
        is_csv,
        delimiter: pick(random, b",,\t|"),
        quote: pick(random, b"\"\"'"),
        letter,
        noise: pick(random, &[0.0, 0.02, 0.05, 0.2]),
    };
    let header = pick(random, &["false", "false", "true", "match"]);
    let columns = pick(random, &["a", "b", "a,b", "a,b", "a,i,b"]);
    let statement = format!(
        "COPY filled ({columns}) FROM STDIN (ENCODING '{encoding}', HEADER {header}, {})",
        options(random, &syntax).join(", ")
    );

    let line_end = pick(random, &LINE_ENDS);
    let mut file = Vec::new();
    if header != "false" {
        let delimiter = char::from(syntax.delimiter).to_string();
        file.extend(columns.replace(',', &delimiter).bytes());
        file.extend(line_end);
    }
    if random.random_ratio(1, 25) {
        // The first batch ends somewhere in the following lines.
        file.resize(BATCH_BYTES - random.random_range(0..30_usize), b'x');
    }
    for _ in 0..random.random_range(0..6) {
        if random.random_ratio(1, 25) {
            file.extend(b"\\.");
        } else {
            let fields = columns
                .split(',')
                .map(|column| field(random, &syntax, column));
            file.extend(fields.collect::<Vec<_>>().join(&syntax.delimiter));
        }
        let is_other = random.random_bool(syntax.noise);
        file.extend(if is_other {
            pick(random, &LINE_ENDS)
        } else {
            line_end
        });
    }
    if random.random_ratio(1, 4) {
        file.truncate(file.len().saturating_sub(random.random_range(1..4)));
    }
    (statement, file)
}

fn options(random: &mut StdRng, syntax: &Syntax) -> Vec<String> {
    let mut options = vec![format!("DELIMITER $${}$$", char::from(syntax.delimiter))];
    let mut optional = vec![
        "DEFAULT '\\D'",
        "NULL 'x'",
        "ON_ERROR ignore, LOG_VERBOSITY verbose",
    ];
    if syntax.is_csv {
        options.push(format!(
            "FORMAT csv, QUOTE $${}$$",
            char::from(syntax.quote)
        ));
        optional.extend(["ESCAPE '\\'", "FORCE_NULL *", "FORCE_NOT_NULL *"]);
    }
    for option in optional {
        if random.random_ratio(1, 4) {
            options.push(option.to_owned());
        }
    }
    options
}

fn field(random: &mut StdRng, syntax: &Syntax, column: &str) -> Vec<u8> {
    let is_quoted = syntax.is_csv && random.random_ratio(1, 3);
    let ordinary: &[&[u8]] = match column {
        "i" => &[b"1", b"23", b"4", b"5", b"6", b"7", b"z"],
        "b" => &[b"x", b"yz", b"\\D", syntax.letter],
        _ => &[b"x", b"yz", b"\\N", syntax.letter],
    };
    // Quotes make most of the special parts valid.
    let noise = if is_quoted { 0.4 } else { syntax.noise };
    let mut text = Vec::new();
    for _ in 0..random.random_range(usize::from(column == "i")..3) {
        let parts = if random.random_bool(noise) {
            SPECIAL
        } else {
            ordinary
        };
        text.extend(pick(random, parts));
    }
    if is_quoted {
        text.insert(0, syntax.quote);
        text.push(syntax.quote);
    }
    text
}

/// Returns a statement and a file in the binary format.
pub(super) fn binary(random: &mut StdRng) -> (String, Vec<u8>) {
    let mut file = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0".to_vec();
    for _ in 0..random.random_range(0..4) {
        file.extend(b"\0\x02");
        let texts: [&[u8]; 3] = [b"\0\0\0\x02ab", b"\0\0\0\0", b"\xff\xff\xff\xff"];
        file.extend(pick(random, &texts));
        file.extend(b"\0\0\0\x04\0\0\x01\x02");
    }
    file.extend(b"\xff\xff");
    let position = random.random_range(0..file.len());
    match random.random_range(0..5) {
        0 => file.truncate(position),
        1 => file[position] = pick(random, &[0, 1, 3, 5, 0xff]),
        2 => file.extend_from_within(..),
        3 => file.push(b'\n'),
        _ => {}
    }
    let statement = "COPY filled (a, i) FROM STDIN (FORMAT binary)";
    (statement.to_owned(), file)
}

/// Cuts a file at random places, and most often near its end.
pub(super) fn chunks<'a>(random: &mut StdRng, mut file: &'a [u8]) -> Vec<&'a [u8]> {
    let longest: usize = pick(random, &[1, 3, 20]);
    let mut chunks = Vec::new();
    while !file.is_empty() {
        let length: usize = random.random_range(0..=longest) + file.len().saturating_sub(200);
        chunks.extend(file.split_off(..length.min(file.len())));
    }
    chunks
}

fn pick<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(random).expect("there is a choice")
}
