package main

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A shell script named go stands in for the go command, and starts a CPU-bound test binary in a package's directory.
func TestCPUTimeIsAttributedToThePackage(t *testing.T) {
	const variable = "QIAO_TEST_SUITES_BURN"
	if os.Getenv(variable) != "" {
		burn()
	}
	root := t.TempDir()
	dir := filepath.Join(root, "storage", "replica")
	program := filepath.Join(root, "go")
	require.NoError(t, os.MkdirAll(dir, 0o755))
	require.NoError(t, os.WriteFile(program, []byte("#!/bin/sh\n\"$@\"\nexit\n"), 0o755))
	cmd, err := command(t.Context(), []string{variable + "=1"}, program, os.Args[0], "-test.run=^"+t.Name()+"$")
	require.NoError(t, err)
	cmd.Dir = dir
	require.NoError(t, cmd.Start())
	defer func() {
		require.NoError(t, cmd.Cancel())
		_ = cmd.Wait() // it was killed
	}()
	used := cpuUsage{}
	require.Eventually(t, func() bool { used.sample(root); return used["storage/replica"] > 0 }, time.Minute, 10*time.Millisecond)
	require.Equal(t, []string{"storage/replica"}, used.top(topCount))
}
