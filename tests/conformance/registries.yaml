# Some tests name images that exist nowhere. They are looked for in the cluster's own registry alone: nothing listens there.
registries:
  - prefix: "*"
    proxy: http://127.0.0.1:1
  # The registry that the image pull tests start in a Pod.
  - prefix: localhost:5000
    plainHttp: true
    proxy: direct
