# The devices of one shop. Their Pods stay on them however long the uplink is down. See docs/reference/small-devices.md.
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: shop}
spec:
  replacePodsAfter: Never
  heartbeatInterval: 25s
