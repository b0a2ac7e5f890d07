//! The compiler's limits on memory and time, which follow the size of a program, and an estimate of what it needs.

use std::fmt;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The size up to which a program gets the basic limits. Larger ones get more in proportion: by default 64 times their
/// size in memory, and ten seconds for each MiB.
const BASIC_BYTES: u64 = 32 << 20;
/// The resident memory of a compiler for each byte of function bodies, and for each byte of the file.
const MEMORY_PER_CODE_BYTE: u64 = 32;
const MEMORY_PER_FILE_BYTE: u64 = 2;
/// The least resident memory for each function, however small.
const MEMORY_PER_FUNCTION: u64 = 8 << 10;
/// The weight of each function in a program's size. The compiler keeps up to 12 KiB for even a small function, and GHC
/// makes very many: Pandoc has 595,000 in 54 MiB.
const BYTES_PER_FUNCTION: u64 = 256;
/// The size beyond which the limits stop growing: by default 16 GiB and 40 minutes. It equals that of the largest file.
const WEIGHTED_BYTES_MAX: u64 = 256 << 20;
/// Mapped memory that the compiler's threads and allocator need however small the program is.
const MAPPED_EXTRA_BYTES: u64 = 256 << 20;
/// Sections that are looked at for the estimate. The code in further ones is left out.
const SECTIONS_MAX: usize = 10_000;
const HEADER_BYTES: u64 = 8;
/// The IDs of a module's function bodies, and of the modules and components in a component.
const CODE_SECTION: u8 = 10;
const NESTED_SECTIONS: [u8; 2] = [1, 4];

/// Resource limits for compiling a program of up to 32 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompileLimits {
    /// Resident memory.
    pub memory_bytes: u64,
    /// The most resident memory for a program of any size.
    pub memory_bytes_max: u64,
    /// Seconds of processor time.
    pub cpu_s: u64,
    /// Seconds.
    pub wall_s: u64,
}

impl Default for CompileLimits {
    /// Twice the memory and ten times the time that 32 MiB of code need.
    fn default() -> Self {
        Self { memory_bytes: 2 << 30, memory_bytes_max: u64::MAX, cpu_s: 300, wall_s: 300 }
    }
}

impl CompileLimits {
    /// Returns the limits for a program of this size.
    pub(crate) fn for_size(self, bytes: u64) -> Self {
        let scale = |basic: u64| {
            let scaled = u128::from(basic) * u128::from(bytes.max(BASIC_BYTES)) / u128::from(BASIC_BYTES);
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        let memory_bytes = scale(self.memory_bytes).min(self.memory_bytes_max);
        Self { memory_bytes, cpu_s: scale(self.cpu_s), wall_s: scale(self.wall_s), ..self }
    }

    /// Returns the limits that the child sets for itself. It can limit only its mapped memory, of which it may have
    /// touched just half, so that limit merely stops single huge allocations. Its parent watches the resident memory.
    pub(crate) fn for_child(self) -> Self {
        Self { memory_bytes: self.memory_bytes.saturating_mul(3).saturating_add(MAPPED_EXTRA_BYTES), ..self }
    }
}

impl fmt::Display for CompileLimits {
    /// As the child's argument, which is an interface between releases.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{},{}", self.memory_bytes, self.cpu_s, self.wall_s)
    }
}

impl std::str::FromStr for CompileLimits {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers: Result<Vec<u64>, _> = text.split(',').map(str::parse).collect();
        match numbers.as_deref() {
            Ok(&[memory_bytes, cpu_s, wall_s]) => Ok(Self { memory_bytes, cpu_s, wall_s, ..Self::default() }),
            _ => Err(format!("`{text}` is not of the form BYTES,SECONDS,SECONDS")),
        }
    }
}

/// The limits for one program, and its estimated memory use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) limits: CompileLimits,
    pub(crate) estimate_bytes: u64,
}

impl Budget {
    /// Reads only the headers of the program's sections.
    pub(crate) fn of(program: &File, limits: CompileLimits) -> io::Result<Self> {
        let bytes = program.metadata()?.len();
        let code = code_of(program, bytes);
        let weighted_bytes = (bytes + code.functions * BYTES_PER_FUNCTION).min(WEIGHTED_BYTES_MAX);
        let for_code = code.bytes.saturating_mul(MEMORY_PER_CODE_BYTE).max(code.functions * MEMORY_PER_FUNCTION);
        let estimate_bytes = for_code.saturating_add(bytes.saturating_mul(MEMORY_PER_FILE_BYTE));
        Ok(Self { limits: limits.for_size(weighted_bytes), estimate_bytes })
    }

    /// Whether an attempt is pointless. Toolchains differ, so a program that may just fit gets one.
    pub(crate) fn is_hopeless(&self) -> bool {
        self.estimate_bytes / 2 > self.limits.memory_bytes
    }
}

/// Whether a program gets more than the basic limits. Blocks.
pub(crate) fn has_raised_limits(program: &File, file_bytes: u64) -> bool {
    file_bytes + code_of(program, file_bytes).functions * BYTES_PER_FUNCTION > BASIC_BYTES
}

/// The function bodies of a program.
#[derive(Debug, Default, PartialEq, Eq)]
struct Code {
    bytes: u64,
    functions: u64,
}

/// Adds up the function bodies of all modules in a file. Damaged parts are left to the compiler.
fn code_of(program: &File, file_bytes: u64) -> Code {
    let mut code = Code::default();
    // The sections that are left of each module or component that has begun, and whether it is a module.
    let mut open = Vec::from_iter(is_module(program, 0).map(|is_module| (HEADER_BYTES..file_bytes, is_module)));
    for _ in 0..SECTIONS_MAX {
        let Some((rest, in_module)) = open.pop() else { break };
        let Some((id, content)) = section(program, rest.start).filter(|(_, content)| content.end <= rest.end) else {
            continue;
        };
        open.push((content.end..rest.end, in_module));
        if in_module && id == CODE_SECTION {
            let bytes = content.end - content.start;
            code.bytes += bytes;
            // A body has at least three bytes, so a section cannot claim more functions than fit into it.
            code.functions += item_count(program, content.start).unwrap_or(0).min(bytes / 3);
        } else if !in_module && NESTED_SECTIONS.contains(&id) {
            let sections = content.start + HEADER_BYTES..content.end;
            open.extend(is_module(program, content.start).map(|is_module| (sections, is_module)));
        }
    }
    code
}

/// Reads the header of a module or component. `None` if it is neither.
fn is_module(program: &File, at: u64) -> Option<bool> {
    let mut header = [0; HEADER_BYTES as usize];
    program.read_exact_at(&mut header, at).ok()?;
    let is_module = wasmparser::Parser::is_core_wasm(&header);
    (is_module || wasmparser::Parser::is_component(&header)).then_some(is_module)
}

/// Returns the ID of a section, and where its content lies.
fn section(program: &File, at: u64) -> Option<(u8, std::ops::Range<u64>)> {
    let mut header = [0; 6];
    let length = program.read_at(&mut header, at).ok()?;
    let mut reader = wasmparser::BinaryReader::new(&header[..length], 0);
    let id = reader.read_u8().ok()?;
    let size = reader.read_var_u32().ok()?;
    let start = at + reader.current_position() as u64;
    Some((id, start..start + u64::from(size)))
}

/// Reads the number with which a section's content starts.
fn item_count(program: &File, at: u64) -> Option<u64> {
    let mut count = [0; 5];
    let length = program.read_at(&mut count, at).ok()?;
    wasmparser::BinaryReader::new(&count[..length], 0).read_var_u32().ok().map(u64::from)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn limits_follow_the_size_of_a_program_up_to_the_memory_of_the_node() {
        for (file_mib, node_mib, memory_mib, seconds) in [
            (1, 16_384, 2048, 300),
            (32, 16_384, 2048, 300),
            (128, 16_384, 8192, 1200),
            (128, 4096, 4096, 1200),
            (1, 512, 512, 300),
        ] {
            let basic = CompileLimits { memory_bytes_max: node_mib << 20, ..CompileLimits::default() };
            let limits = basic.for_size(file_mib << 20);
            assert_eq!((limits.memory_bytes >> 20, limits.cpu_s, limits.wall_s), (memory_mib, seconds, seconds));
        }
    }

    #[test]
    fn only_function_bodies_count_as_code() {
        let fields = format!(r#"(memory 1) (func {}) (data "{}")"#, "nop ".repeat(100), "x".repeat(5000));
        let module = wat::parse_str(format!("(module {fields})")).unwrap();
        let component = format!("(component (core module {fields}) (component (core module {fields})))");
        for (wasm, bytes, functions) in [
            (module.clone(), 104, 1),
            (wat::parse_str(component).unwrap(), 208, 2),
            (module[..50].to_vec(), 0, 0),
            (b"text that is no program".to_vec(), 0, 0),
            (b"\0asm\x01\0\0\0\x0a\x05\xff\xff\xff\xff\x0f".to_vec(), 5, 1),
        ] {
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&wasm).unwrap();
            assert_eq!(code_of(&file, wasm.len() as u64), Code { bytes, functions });
        }
    }

    #[test]
    fn many_small_functions_raise_the_limits() {
        // A code section of 2^21 bytes with 2^19 functions. Their bodies are never read.
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"\0asm\x01\0\0\0\x0a\x80\x80\x80\x01\x80\x80\x20").unwrap();
        file.set_len(4 << 20).unwrap();
        let budget = Budget::of(&file, CompileLimits::default()).unwrap();
        assert_eq!(budget.limits.memory_bytes >> 20, 8448);
        assert_eq!(budget.estimate_bytes >> 20, 4104);
        assert!(has_raised_limits(&file, 3 << 20));
    }

    #[test]
    fn no_program_gets_more_than_the_largest_file() {
        // A code section of 2^23 bytes with 2^21 functions.
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"\0asm\x01\0\0\0\x0a\x80\x80\x80\x04\x80\x80\x80\x01").unwrap();
        file.set_len(9 << 20).unwrap();
        let limits = Budget::of(&file, CompileLimits::default()).unwrap().limits;
        assert_eq!((limits.memory_bytes >> 30, limits.cpu_s / 60), (16, 40));
    }

    #[test]
    fn limits_are_an_argument() {
        let limits = CompileLimits::default();
        assert_eq!(limits.to_string().parse(), Ok(limits));
        for text in ["", "1,2", "1,2,3,4", "1,2,x", "-1,2,3"] {
            assert!(text.parse::<CompileLimits>().is_err(), "{text}");
        }
    }
}
