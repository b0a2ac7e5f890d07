# Faults of Dhow that the trial finds, and that an open issue will fix. Remove an entry together with its fault.
#
# A violation that matches a pattern is reported, but does not fail a run. `cargo xtask trial --known [NAME]` plays the
# replay, and fails unless a violation matches the first pattern. In a pattern, `a|b` stands for either word,
# and `ITS` for a target that includes the violation's machine, or one of its shop.
#   broken: words of the violation's rule and subject
#   saying: a part of its text
#   after:  for each item, an event with these words since the last check
#   since:  the same, at any earlier time of the run

- name: installed-starter-of-0-4
  issue: 88
  fault: >-
    With `--from` a binary of 0.4, a device keeps a version that has lost contact. After a visit it runs 0.4 for some
    minutes, and a power cut then loses a confirmed commit. No pattern covers that loss, so that it hides no other.
  patterns:
    - broken: contained visit
      after: [update-agents late]
      since: [upgrade]
  replay: |
    shops 3
    systemd
    +0s upgrade
    +0s check
    +0s update-agents late for 400s
    +0s check
    +0s power-cut all for 3s
