//! The files of persistent volumes: the layer that all writes pass, and the copies that follow it.
