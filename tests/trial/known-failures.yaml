# Faults of Dhow that the trial finds, and that an open issue will fix. Remove an entry together with its fault.
#
# A violation that matches a pattern is reported, but does not fail a run. `cargo xtask trial --known [NAME]` plays the
# replay, and fails unless a violation matches the first pattern. In a pattern, `a|b` stands for either word,
# and `ITS` for a target that includes the violation's machine, or one of its shop.
#   broken: words of the violation's rule and subject
#   saying: a part of its text
#   after:  for each item, an event with these words since the last check
#   since:  the same, at any earlier time of the run
