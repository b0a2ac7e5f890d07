# Some tests name images that exist nowhere. They are looked for in the cluster's own registry alone: nothing listens there.
registries:
  - prefix: "*"
    proxy: http://127.0.0.1:1
  # The registry that the image pull tests start in a Pod.
  - prefix: localhost:5000
    plainHttp: true
    proxy: direct
# The nodes share their compiled code, so a node that removed an unused image would take its code from all of them.
garbageCollection: { highPercent: 100, lowPercent: 99, minAgeSeconds: 86400 }
