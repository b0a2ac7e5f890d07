# The letters of the shops.
shops: []
image: chain:0
# Returned by /version.
version: 0
# A planted defect of the release, and one of its configuration: crash or errors.
defect: none
setting: none
password: secret
