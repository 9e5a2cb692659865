//go:build !linux

package child

import "os/exec"

// Elsewhere, workers have to notice that their parent has died.

func newGroup(*exec.Cmd) {}

func killGroup(int) {}
