//! Decides whether a database is at its path or in a hidden place of Dhow 0.5, and when it moves. Does no I/O.

use super::names::Access;

/// The place to which a database's path leads.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Target {
    pub(super) is_in_volume: bool,
    pub(super) is_writable: bool,
    /// It outlasts the Pod.
    pub(super) is_persistent: bool,
    /// The file is mounted without its directory.
    pub(super) is_single_file: bool,
    /// An agent that knows only hidden places may get the volume.
    pub(super) is_for_older: bool,
    /// The path is in `/tmp`.
    pub(super) is_temporary: bool,
    /// The container has a volume named `default`.
    pub(super) has_default_volume: bool,
}

/// A hidden place that is in use, or was.
#[derive(Clone, Copy, Debug)]
pub(super) struct Earlier {
    pub(super) content: Content,
    /// It is the place that Dhow 0.5 chooses with the present mounts.
    pub(super) is_innermost: bool,
    /// It is writable, no older agent needs it, and no connection uses it.
    pub(super) may_leave: bool,
    /// The database's path has a file that is not empty.
    pub(super) path_has_file: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Content {
    /// Only the marker of a database that has moved to another mount. It counts only in the innermost place.
    MovedMarker,
    /// A database file without bytes.
    Empty,
    Data,
}

/// The decision about one hidden place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Go on to the next place.
    Skip,
    /// Warn that the database exists twice, and go on to the next place.
    WarnOfBoth,
    /// Fail, because either of two databases may be the right one.
    RefuseBoth,
    /// Fail, because a new database would hide that the data is in a volume that this container lacks.
    RefuseMoved,
    /// Move the database to its path. It stays if that is not possible now.
    Move,
    /// Open the database in its hidden place.
    Stay,
}

/// The way in which a hidden database gets to its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Advice {
    UpdateAgents,
    Reopen,
    MountClaim,
}

impl Target {
    pub(super) fn plan(self, earlier: Earlier) -> Step {
        let Earlier { content, is_innermost, may_leave, path_has_file } = earlier;
        let accepts = self.is_in_volume && self.is_writable && !self.is_for_older;
        // A database never leaves its volume for one that ends with the Pod.
        let is_safe = is_innermost || self.is_persistent;
        match (content, path_has_file) {
            (Content::MovedMarker, false) => Step::RefuseMoved,
            (Content::MovedMarker | Content::Empty, true) => Step::Skip,
            (Content::Data, true) if !is_innermost => Step::WarnOfBoth,
            (Content::Data, true) if self.is_in_volume => Step::RefuseBoth,
            // The file is not in a volume, so it has come with the image or ends with the container.
            (Content::Data, true) => Step::Stay,
            (Content::Empty | Content::Data, false) if may_leave && accepts && is_safe => Step::Move,
            (Content::Empty | Content::Data, false) => Step::Stay,
        }
    }

    /// Returns whether a database that exists nowhere is created in the innermost hidden place.
    pub(super) fn hides_new_database(self, access: Access) -> bool {
        // Manifests of 0.5 rely on the volume `default` to keep a database that is in no volume.
        let is_hidden = match self.is_in_volume {
            true => self.is_for_older,
            false => !self.is_writable || (self.has_default_volume && !self.is_temporary),
        };
        is_hidden && access == Access::Connect
    }

    pub(super) fn would_lose_journal(self, access: Access) -> bool {
        self.is_single_file && self.is_writable && access != Access::Read
    }

    /// Returns whether writes to the path go to a volume.
    pub(super) fn saves(self, access: Access) -> bool {
        self.is_in_volume && self.is_writable && access != Access::Read
    }

    /// Returns whether a new database at the path ends with the container although it is not meant to be temporary.
    pub(super) fn loses_data(self) -> bool {
        self.is_writable && !self.is_in_volume && !self.is_temporary
    }

    pub(super) fn advice(self) -> Advice {
        match (self.is_in_volume && self.is_writable && self.is_persistent, self.is_for_older) {
            (true, true) => Advice::UpdateAgents,
            (true, false) => Advice::Reopen,
            (false, _) => Advice::MountClaim,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a target from the words that are true of it.
    fn target(words: &str) -> Target {
        let mut target = Target::default();
        for word in words.split_whitespace() {
            *match word {
                "volume" => &mut target.is_in_volume,
                "writable" => &mut target.is_writable,
                "persistent" => &mut target.is_persistent,
                "single" => &mut target.is_single_file,
                "older" => &mut target.is_for_older,
                "tmp" => &mut target.is_temporary,
                "default" => &mut target.has_default_volume,
                other => panic!("unknown word `{other}`"),
            } = true;
        }
        target
    }

    #[test]
    fn a_hidden_database_moves_only_where_it_is_safe() {
        use Content::{Data, Empty, MovedMarker};
        const CLAIM: &str = "volume writable persistent";
        for (words, content, facts, expected) in [
            (CLAIM, Data, "innermost free", Step::Move),
            (CLAIM, Empty, "innermost free", Step::Move),
            (CLAIM, Data, "free", Step::Move),
            (CLAIM, Data, "innermost", Step::Stay),
            ("volume writable", Data, "innermost free", Step::Move),
            ("volume writable", Data, "free", Step::Stay),
            ("volume writable persistent older", Data, "innermost free", Step::Stay),
            ("volume persistent", Data, "innermost free", Step::Stay),
            ("writable", Data, "innermost free", Step::Stay),
            (CLAIM, Data, "innermost free file", Step::RefuseBoth),
            (CLAIM, Data, "free file", Step::WarnOfBoth),
            ("writable", Data, "innermost free file", Step::Stay),
            ("writable", Data, "free file", Step::WarnOfBoth),
            (CLAIM, Empty, "innermost free file", Step::Skip),
            (CLAIM, Empty, "free file", Step::Skip),
            (CLAIM, MovedMarker, "innermost free", Step::RefuseMoved),
            (CLAIM, MovedMarker, "innermost free file", Step::Skip),
        ] {
            let earlier = Earlier {
                content,
                is_innermost: facts.contains("innermost"),
                may_leave: facts.contains("free"),
                path_has_file: facts.contains("file"),
            };
            assert_eq!(target(words).plan(earlier), expected, "{words}: {content:?}, {facts}");
        }
    }

    #[test]
    fn a_new_database_is_hidden_only_for_older_agents_and_manifests() {
        // The columns: hidden, saved at its path, lost at its path, and the advice.
        for (words, expected) in [
            ("volume writable persistent", (false, true, false, Advice::Reopen)),
            ("volume writable persistent default", (false, true, false, Advice::Reopen)),
            ("volume writable persistent older", (true, true, false, Advice::UpdateAgents)),
            ("volume writable", (false, true, false, Advice::MountClaim)),
            ("volume persistent", (false, false, false, Advice::MountClaim)),
            ("writable", (false, false, true, Advice::MountClaim)),
            ("writable default", (true, false, true, Advice::MountClaim)),
            ("writable default tmp", (false, false, false, Advice::MountClaim)),
            ("", (true, false, false, Advice::MountClaim)),
            ("tmp", (true, false, false, Advice::MountClaim)),
        ] {
            let at = target(words);
            let found =
                (at.hides_new_database(Access::Connect), at.saves(Access::Connect), at.loses_data(), at.advice());
            assert_eq!(found, expected, "{words}");
            for access in [Access::Create, Access::Write, Access::Read] {
                assert!(!at.hides_new_database(access), "{words}: {access:?}");
            }
            assert!(!at.saves(Access::Read), "{words}");
        }
    }

    #[test]
    fn a_single_file_is_only_read() {
        for (words, access, expected) in [
            ("single writable", Access::Connect, true),
            ("single writable", Access::Write, true),
            ("single writable", Access::Read, false),
            ("single", Access::Connect, false),
            ("writable", Access::Connect, false),
        ] {
            assert_eq!(target(words).would_lose_journal(access), expected, "{words}: {access:?}");
        }
    }
}
