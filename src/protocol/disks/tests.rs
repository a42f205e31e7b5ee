//! Scenes of the disks of several nodes.
