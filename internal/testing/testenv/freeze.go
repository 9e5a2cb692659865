//go:build unix

package testenv

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Freeze has the server stand still, with its connections open, as one whose disk hangs
// or whose machine is paused. Thaw lets it go on; the end of the test does, too.
func (s *Server) Freeze() {
	s.t.Helper()
	s.t.Cleanup(func() {
		if s.cmd != nil {
			_ = signalTree(s.cmd.Process.Pid, syscall.SIGCONT) // it may have ended
		}
	})
	if err := signalTree(s.cmd.Process.Pid, syscall.SIGSTOP); err != nil {
		s.t.Fatal(err)
	}
	awaitStandstill(s.cmd.Process.Pid)
}

// Thaw ends what Freeze began.
func (s *Server) Thaw() {
	s.t.Helper()
	if err := signalTree(s.cmd.Process.Pid, syscall.SIGCONT); err != nil {
		s.t.Fatal(err)
	}
}

// signalTree signals a process and then its children: PostgreSQL has one for each
// connection.
func signalTree(pid int, signal syscall.Signal) error {
	if err := syscall.Kill(pid, signal); err != nil {
		return fmt.Errorf("signal process %d: %w", pid, err)
	}
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return err
	}
	for _, child := range strings.Fields(string(children)) {
		pid, err := strconv.Atoi(child)
		if err != nil {
			return err
		}
		_ = signalTree(pid, signal) // it may have ended meanwhile
	}
	return nil
}
