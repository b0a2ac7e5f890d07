# The letters of the shops.
shops: []
image: chain:0
# Returned by /version.
version: 0
# A higher number makes the checkout rebuild a table.
schema: 1
# A planted defect of the release, of its configuration, and of each till's own: crash or errors.
defect: none
setting: none
tillSetting: none
password: secret
