//! The releases of a run, and their defects.

use dhow_fleet::update::{Binary, Description, PROTOCOL};
use dhow_fleet::{Reason, Version};
use dhow_types::Rng;

pub(super) const ARCH: &str = "aarch64";
/// The number of the newest release. It and the installed one, number 0, have no defect.
pub(super) const LAST: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Defect {
    Exits,
    Hangs,
    CannotConnect,
    BreaksPods,
    WrongSignature,
    WrongArchitecture,
    /// It can write only a format that no other release reads.
    NeedsNewFormat,
    /// It exits some time after each start, so it can pass its trial.
    CrashesLater,
    /// It loses contact some time after each start.
    LosesContact,
    /// It cannot connect once the device has rebooted with it.
    FailsAfterReboot,
}

impl Defect {
    const ALL: [Self; 10] = [
        Self::Exits,
        Self::Hangs,
        Self::CannotConnect,
        Self::BreaksPods,
        Self::WrongSignature,
        Self::WrongArchitecture,
        Self::NeedsNewFormat,
        Self::CrashesLater,
        Self::LosesContact,
        Self::FailsAfterReboot,
    ];

    /// Returns the reasons with which a Node may explain this defect.
    pub(super) fn reasons(self) -> &'static [Reason] {
        match self {
            Self::Exits => &[Reason::Exited],
            Self::Hangs => &[Reason::Hung],
            Self::CannotConnect => &[Reason::NoContact],
            Self::BreaksPods => &[Reason::PodsNotReady],
            Self::WrongSignature => &[Reason::Signature],
            Self::WrongArchitecture | Self::NeedsNewFormat => &[Reason::Incompatible],
            Self::CrashesLater => &[Reason::CrashLoop, Reason::Exited],
            Self::LosesContact | Self::FailsAfterReboot => &[Reason::LostContact, Reason::NoContact],
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Release {
    pub(super) version: Version,
    pub(super) defect: Option<Defect>,
    /// The newest format that it reads and writes.
    pub(super) data_level: u32,
}

impl Release {
    /// Returns whether it has a defect that a device can find before the commit.
    pub(super) fn is_bad(&self) -> bool {
        !matches!(self.defect, None | Some(Defect::CrashesLater | Defect::LosesContact | Defect::FailsAfterReboot))
    }

    pub(super) fn binary(&self, attempt: u64) -> Binary {
        Binary { version: self.version.clone(), sha256: String::new(), data_level: self.data_level, attempt }
    }

    pub(super) fn describe(&self) -> Description {
        Description {
            version: self.version.clone(),
            arch: if self.defect == Some(Defect::WrongArchitecture) { "x86_64" } else { ARCH }.to_owned(),
            protocol_min: PROTOCOL,
            data_level_min: if self.defect == Some(Defect::NeedsNewFormat) { u32::MAX } else { 1 },
            data_level: self.data_level,
        }
    }
}

/// All releases, oldest first.
#[derive(Debug)]
pub(super) struct Releases(pub(super) Vec<Release>);

impl Releases {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let mut defects: [Option<Defect>; LAST + 1] = [None; LAST + 1];
        defects[1..LAST].fill_with(|| Defect::ALL.get(rng.below(16) as usize).copied());
        let changes_format = rng.chance(1, 2);
        let mut data_level = 1;
        let releases = defects.into_iter().enumerate().map(|(number, defect)| {
            data_level += u32::from(number > 0 && changes_format && rng.chance(1, 2));
            Release { version: format!("1.0.{number}").parse().expect("this is a version"), defect, data_level }
        });
        Self(releases.collect())
    }

    /// Returns the installed release, and one with a defect.
    pub(super) fn with(defect: Defect) -> Self {
        let release =
            |version: &str, defect| Release { version: version.parse().expect("a version"), defect, data_level: 1 };
        Self(vec![release("1.0.0", None), release("1.0.1", Some(defect))])
    }

    pub(super) fn get(&self, version: &Version) -> &Release {
        self.0.iter().find(|release| release.version == *version).expect("only known versions are requested")
    }

    /// Returns the release of a stored binary, or else the installed one.
    pub(super) fn of(&self, binary: Option<&Binary>) -> &Release {
        binary.map_or(&self.0[0], |binary| self.get(&binary.version))
    }
}
