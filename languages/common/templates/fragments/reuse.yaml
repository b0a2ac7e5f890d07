      annotations:
        # An instance serves up to 128 requests, one at a time, which is several times faster than a new one for each.
        # Global variables persist between those requests, so keep no user's data in them. Instances share no memory
        # and can end at any time. With "1", every request starts from a clean state.
        dhow.dev/http-reuse: "128"
