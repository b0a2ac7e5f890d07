# Faults of Dhow that the trial finds, and that an open issue will fix. Remove an entry together with its fault.
#
# A violation that matches a pattern is reported, but does not fail a run. `cargo xtask trial --known [NAME]` plays the
# replay, and fails unless a violation matches the first pattern. In a pattern, `a|b` stands for either word,
# and `ITS` for a target that includes the violation's machine, or one of its shop.
#   broken: words of the violation's rule and subject
#   saying: a part of its text
#   after:  for each item, an event with these words since the last check
#   since:  the same, at any earlier time of the run

- name: broken-till
  issue: 105
  fault: A good release stops at a till that was broken before it.
  patterns:
    - {broken: unattended stalled checkout, after: [jam printer]}
  replay: |
    shops 2
    +0s jam till-a2 printer until check
    +10s release checkout

- name: closed-shop
  issue: 105
  fault: A good release waits for a shop that has closed before its first pause ended, or during a switch.
  patterns:
    - {broken: unattended stalled, saying: waiting for the return of, after: [night until check]}
    - {broken: unattended stalled, saying: went offline, after: [night until check]}
  replay: |
    shops 2
    +0s release kiosk
    +25s night shop-a until check

- name: settings-skip-waves
  issue: 105
  fault: The ConfigMap of a device skips the waves, so a bad value stops each shop that restarts.
  patterns:
    - {broken: contained checkout, after: [configure tills-crash]}
    - {broken: unattended resume checkout, saying: exited with code 1, after: [configure tills-crash]}
  replay: |
    shops 2
    +0s configure tills-crash for 150s
    +15s night shop-b for 1s
