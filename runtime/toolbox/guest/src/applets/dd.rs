//! `dd`: copies blocks of bytes.

use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom, Write};

use super::{Cx, Fail, Outcome, at};
use crate::io::Output;
use crate::platform;

/// The largest block, since a whole block is held in memory. A larger `bs` is refused.
const BLOCK_BYTES_MAX: u64 = 64 * 1024 * 1024;

struct Operands<'a> {
    input: &'a str,
    output: &'a str,
    block_bytes: u64,
    count: u64,
    skip: u64,
    seek: u64,
    truncates: bool,
    syncs: bool,
    fills_blocks: bool,
    is_quiet: bool,
}

/// Numbers of full and partial blocks.
#[derive(Default)]
struct Records {
    full: u64,
    partial: u64,
}

pub(super) fn dd(cx: &mut Cx, args: &[String]) -> Outcome {
    let operands = Operands::read(args)?;
    let bytes = |blocks: u64| blocks.checked_mul(operands.block_bytes).ok_or("the offset is too large".to_owned());
    let (skip, seek) = (bytes(operands.skip)?, bytes(operands.seek)?);
    let mut input = cx.open(operands.input)?;
    let (mut output, mut file) = if operands.output.starts_with("/dev/") && seek == 0 {
        (cx.create(operands.output, false)?, None)
    } else {
        (Output::Nowhere, Some(open_at(cx, &operands, seek)?))
    };
    let writer: &mut dyn Write = match &mut file {
        Some(file) => file,
        None => &mut output,
    };
    io::copy(&mut Read::by_ref(&mut input).take(skip), &mut io::sink())?;
    let (mut block, mut records) = (vec![0; operands.block_bytes as usize], Records::default());
    // A device delivers less than a block at a time, where that of Linux fills it.
    let fills = operands.fills_blocks || !matches!(operands.input, "-" | "/dev/stdin");
    for _ in 0..operands.count {
        let mut length = input.read(&mut block)?;
        while fills && length > 0 && length < block.len() {
            match input.read(&mut block[length..])? {
                0 => break,
                more => length += more,
            }
        }
        match length {
            0 => break,
            _ if platform::step() => return Err(Fail::Quiet(130)),
            _ if length == block.len() => records.full += 1,
            _ => records.partial += 1,
        }
        writer.write_all(&block[..length])?;
    }
    if let Some(file) = file.as_ref().filter(|_| operands.syncs) {
        file.sync_all()?;
    }
    if !operands.is_quiet {
        let Records { full, partial } = records;
        writeln!(cx.stderr, "{full}+{partial} records in\n{full}+{partial} records out")?;
    }
    Ok(0)
}

/// Opens the output file at an offset, and cuts it there unless `conv=notrunc` is given.
fn open_at(cx: &Cx, operands: &Operands<'_>, offset: u64) -> Result<std::fs::File, Fail> {
    if operands.output.starts_with("/dev/") {
        return Err(Fail::Say(format!("{}: cannot seek", operands.output)));
    }
    let full = cx.path(operands.output);
    let open = || {
        let mut file = OpenOptions::new().create(true).write(true).truncate(false).open(&full)?;
        if operands.truncates {
            file.set_len(offset)?;
        }
        file.seek(SeekFrom::Start(offset))?;
        Ok(file)
    };
    open().map_err(|error| at(operands.output, &error))
}

impl<'a> Operands<'a> {
    fn read(args: &'a [String]) -> Result<Self, Fail> {
        let mut operands = Operands {
            input: "-",
            output: "/dev/stdout",
            block_bytes: 512,
            count: u64::MAX,
            skip: 0,
            seek: 0,
            truncates: true,
            syncs: false,
            fills_blocks: false,
            is_quiet: false,
        };
        for arg in args {
            let unknown = || Fail::Say(format!("unsupported operand '{arg}'"));
            match arg.split_once('=').ok_or_else(unknown)? {
                ("if", path) => operands.input = path,
                ("of", path) => operands.output = path,
                ("bs", text) => operands.block_bytes = size(text)?,
                ("count", text) => operands.count = size(text)?,
                ("skip", text) => operands.skip = size(text)?,
                ("seek", text) => operands.seek = size(text)?,
                ("iflag", "fullblock") => operands.fills_blocks = true,
                ("status", "none") => operands.is_quiet = true,
                ("status", "noxfer") => {}
                ("conv", list) => {
                    for conversion in list.split(',') {
                        match conversion {
                            "notrunc" => operands.truncates = false,
                            "fsync" | "fdatasync" => operands.syncs = true,
                            _ => return Err(unknown()),
                        }
                    }
                }
                _ => return Err(unknown()),
            }
        }
        if !(1..=BLOCK_BYTES_MAX).contains(&operands.block_bytes) {
            return Err(Fail::Say(format!("bs must be between 1 and {BLOCK_BYTES_MAX}")));
        }
        Ok(operands)
    }
}

/// Parses a number with an optional unit, such as `4k` or `1MB`.
fn size(text: &str) -> Result<u64, Fail> {
    let (digits, unit) = text.split_at(text.find(|char: char| !char.is_ascii_digit()).unwrap_or(text.len()));
    let factor: Option<u64> = match unit {
        "" | "c" => Some(1),
        "b" => Some(512),
        "k" | "K" | "KiB" => Some(1 << 10),
        "M" | "MiB" => Some(1 << 20),
        "G" | "GiB" => Some(1 << 30),
        "kB" | "KB" => Some(1_000),
        "MB" => Some(1_000_000),
        "GB" => Some(1_000_000_000),
        _ => None,
    };
    let size = factor.zip(digits.parse().ok()).and_then(|(factor, number)| factor.checked_mul(number));
    size.ok_or_else(|| Fail::Say(format!("invalid number '{text}'")))
}
