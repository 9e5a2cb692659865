// Package states runs sagas that are defined as state machines. Package saga/machine decides each step, without any
// I/O. This package carries the steps out: it writes them to the saga log, and calls their services, scripts and nested
// machines. Applications use package saga instead of this one.
//
// Start reading at [Engine.Start], and then read the main loop in drive.go. See saga/DESIGN.md for the design.
package states
