# The devices of one shop. Their Pods stay on them however long the uplink is down. See docs/operate/sites.md.
apiVersion: dhow.dev/v1alpha1
kind: Site
metadata: {name: shop}
spec:
  replacePodsAfter: Never
  heartbeatInterval: 25s
