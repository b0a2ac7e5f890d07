//! Compilation targets: a processor, the address space that a memory reserves, and a format of code.

use std::fmt;
use std::str::FromStr;

use dhow_runtime_contract::code::CodeFormat;
use serde::{Deserialize, Serialize};

use crate::compile::address_space::{AddressSpace, Reservation};

/// The processors that a control node compiles for. Cranelift always has the back end of its host.
const FOR_AGENTS: [Processor; 6] = [
    Processor::Architecture("x86_64"),
    Processor::X86V3,
    Processor::Architecture("aarch64"),
    Processor::Architecture(std::env::consts::ARCH),
    Processor::Pulley(64),
    Processor::Pulley(32),
];

/// The kind of code that programs are compiled to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Code {
    /// Native code for this machine's processor.
    #[default]
    Native,
    /// Pulley bytecode, which is interpreted on any processor. Computation takes 4 to 11 times as long.
    Pulley,
}

impl Code {
    /// Returns the settings that a remote compiler needs to produce such code for this machine.
    pub fn settings(self) -> CodeSettings {
        let target = match self {
            Self::Native => Target::own(Processor::Architecture(std::env::consts::ARCH)),
            Self::Pulley => Target::here(self),
        };
        target.settings()
    }

    /// Returns the settings of the fastest such code that a remote compiler can produce for this machine.
    pub fn best_settings(self) -> CodeSettings {
        if self == Self::Native && is_x86_v3() { Target::own(Processor::X86V3).settings() } else { self.settings() }
    }

    /// Returns the settings to request from a remote compiler, the best first.
    pub(crate) fn accepted_settings(self) -> Vec<CodeSettings> {
        let mut all = vec![self.best_settings(), self.settings()];
        all.dedup();
        all
    }
}

/// Returns whether this processor has all features of Cranelift's preset `x86-64-v3`.
fn is_x86_v3() -> bool {
    #[cfg(target_arch = "x86_64")]
    {
        macro_rules! has {
            ($($feature:tt),*) => { $(std::is_x86_feature_detected!($feature))&&* };
        }
        has!("sse3", "ssse3", "sse4.1", "sse4.2", "popcnt", "cmpxchg16b", "avx", "avx2", "fma", "bmi1", "bmi2", "lzcnt")
    }
    #[cfg(not(target_arch = "x86_64"))]
    false
}

/// What executes the code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Processor {
    /// This machine, with all features of its processor.
    Host,
    /// The same, with Winch: a quick compile without optimization, which lacks some WebAssembly features.
    HostQuick,
    /// Any machine of an architecture, with its baseline instructions.
    Architecture(&'static str),
    /// Any x86-64 machine with the instructions of level 3, such as AVX2 and BMI2.
    X86V3,
    /// Pulley, for addresses of so many bits.
    Pulley(u32),
}

/// Everything that decides the code of a program. As text `48.0.8-1-x86_64` or, in the current format, `host.small`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub(crate) processor: Processor,
    pub(crate) reservation: Reservation,
    pub(crate) format: CodeFormat,
}

impl Target {
    /// What this node runs itself.
    pub(crate) fn here(code: Code) -> Self {
        Self::own(match code {
            Code::Native => Processor::Host,
            Code::Pulley => Processor::Pulley(usize::BITS),
        })
    }

    /// The target of this node's quick compiles.
    pub(crate) fn quick() -> Self {
        Self::own(Processor::HostQuick)
    }

    fn own(processor: Processor) -> Self {
        Self { processor, reservation: AddressSpace::of_process().reservation(), format: CodeFormat::CURRENT }
    }

    /// Lists the targets that a release uses on a processor.
    fn all_of(processor: Processor) -> impl Iterator<Item = Self> {
        CodeFormat::ALL.into_iter().flat_map(move |format| {
            let has_small = format != CodeFormat::First && processor != Processor::Pulley(32);
            let reservations = std::iter::once(Reservation::Full).chain(has_small.then_some(Reservation::Small));
            reservations.map(move |reservation| Self { processor, reservation, format })
        })
    }

    #[cfg(feature = "compiler")]
    pub(crate) fn code(&self) -> Code {
        if matches!(self.processor, Processor::Pulley(_)) { Code::Pulley } else { Code::Native }
    }

    /// Returns Wasmtime's name of the target, or `None` for this machine.
    pub(crate) fn triple(&self) -> Option<String> {
        match self.processor {
            Processor::Host | Processor::HostQuick => None,
            // The code calls no C library, and Wasmtime also loads it with musl.
            Processor::Architecture(name) => Some(format!("{name}-unknown-linux-gnu")),
            Processor::X86V3 => Some("x86_64-unknown-linux-gnu".to_owned()),
            Processor::Pulley(bits) => Some(format!("pulley{bits}")),
        }
    }

    fn settings(&self) -> CodeSettings {
        let processor = match self.processor {
            Processor::Host => "host".to_owned(),
            Processor::HostQuick => "quick".to_owned(),
            Processor::Architecture(name) => name.to_owned(),
            Processor::X86V3 => "x86_64_v3".to_owned(),
            Processor::Pulley(bits) => format!("pulley{bits}"),
        };
        let suffix = if self.reservation == Reservation::Small { ".small" } else { "" };
        CodeSettings { version: self.format.to_string(), target: processor + suffix }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = self.settings();
        if self.format == CodeFormat::CURRENT { f.write_str(&settings.target) } else { write!(f, "{settings}") }
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = [Processor::Host, Processor::HostQuick].into_iter().chain(FOR_AGENTS).flat_map(Self::all_of);
        all.find(|target| target.to_string() == text)
            .ok_or_else(|| format!("`{text}` is not a target such as `host`, `aarch64.small` or `pulley64`"))
    }
}

/// The name of a [`Target`] of any release, by which an agent requests code. As text `48.0.11-2-x86_64`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CodeSettings {
    version: String,
    target: String,
}

impl CodeSettings {
    /// Returns these settings for each patch of Wasmtime whose code this release can run, the newest first.
    pub(crate) fn of_every_patch(&self) -> Vec<Self> {
        let mut all = Vec::from_iter(CodeFormat::CURRENT.names().map(|version| Self { version, ..self.clone() }));
        all.reverse();
        all
    }

    /// Returns the target, or an explanation for the agent. Each target has a few names, so a node cannot multiply a control
    /// node's work or files by inventing settings.
    pub(crate) fn target(&self) -> Result<Target, String> {
        let Self { version, target } = self;
        let Some(format) = CodeFormat::ALL.into_iter().find(|format| format.names().any(|name| name == *version))
        else {
            let names: Vec<String> = CodeFormat::ALL.into_iter().flat_map(CodeFormat::names).collect();
            return Err(format!(
                "it supports the versions `{}`, but `{version}` was requested: run the same version of dhow on both \
                 machines",
                names.join("`, `")
            ));
        };
        let mut all = FOR_AGENTS.into_iter().flat_map(Target::all_of);
        let found = all.find(|known| known.format == format && known.settings().target == *target);
        found.ok_or_else(|| format!("it compiles for `x86_64`, `aarch64` and Pulley, not for `{target}`"))
    }
}

impl TryFrom<String> for CodeSettings {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<CodeSettings> for String {
    fn from(settings: CodeSettings) -> Self {
        settings.to_string()
    }
}

impl fmt::Display for CodeSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.version, self.target)
    }
}

impl FromStr for CodeSettings {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        match text.rsplit_once('-') {
            Some((version, target)) if !version.is_empty() && !target.is_empty() && text.chars().all(plain) => {
                Ok(Self { version: version.to_owned(), target: target.to_owned() })
            }
            _ => Err(format!("`{text}` is not of the form VERSION-GENERATION-TARGET")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_format_names_the_linked_wasmtime() {
        let newest = CodeFormat::CURRENT.versions().last().unwrap();
        assert_eq!(newest, crate::RUNTIME_VERSION, "set `PATCH` in runtime/contract/src/code.rs");
    }

    #[test]
    fn settings_are_text_and_say_who_can_make_them() {
        let accepted = |code: Code| code.accepted_settings().into_iter().map(move |settings| (code, settings));
        for (code, settings) in [Code::Native, Code::Pulley].into_iter().flat_map(accepted) {
            let target = settings.target().unwrap();
            assert_eq!((target.code(), settings.to_string().parse()), (code, Ok(settings)));
            assert_eq!(target.to_string().parse(), Ok(target));
        }
        let own = CodeFormat::CURRENT;
        for (text, part) in [
            ("1.2.3-1-pulley64".to_owned(), "`1.2.3-1` was requested"),
            ("48.0.9-2-x86_64".to_owned(), "`48.0.9-2` was requested"),
            ("48.0.11-02-x86_64".to_owned(), "`48.0.11-02` was requested"),
            ("48.0.8-1-x86_64.small".to_owned(), "not for `x86_64.small`"),
            (format!("{own}-vax"), "not for `vax`"),
            (format!("{own}-host"), "not for `host`"),
            (format!("{own}-quick"), "not for `quick`"),
        ] {
            let why = text.parse::<CodeSettings>().unwrap().target().unwrap_err();
            assert!(why.contains(part), "{why}");
        }
        for text in ["", "x", "-x", "x-", "../x-y", "a b-c"] {
            assert!(text.parse::<CodeSettings>().is_err(), "{text}");
        }
    }
}
