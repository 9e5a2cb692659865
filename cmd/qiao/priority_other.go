//go:build !linux

package main

// lowerPriority is implemented only on Linux.
func lowerPriority() {}
