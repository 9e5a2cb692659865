//go:build !linux

package child

import "os/exec"

// Process groups are used only on Linux. On other systems, workers must notice themselves that their parent has died.

func newGroup(*exec.Cmd) {}

func killGroup(int) {}
