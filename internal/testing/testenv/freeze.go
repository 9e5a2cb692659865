package testenv

import (
	"fmt"
	"os"
	"strconv"
	"strings"
)

// Freeze suspends the server's processes and leaves its connections open. This simulates a hanging disk or a paused
// machine. The server resumes when Thaw is called or the test ends.
func (s *Server) Freeze() {
	s.t.Helper()
	s.t.Cleanup(func() {
		if s.cmd != nil {
			_ = signalTree(s.cmd.Process.Pid, resume) // it may have ended
		}
	})
	if err := signalTree(s.cmd.Process.Pid, suspend); err != nil {
		s.t.Fatal(err)
	}
	awaitStopped(s.cmd.Process.Pid)
}

// Thaw resumes a server that Freeze has suspended.
func (s *Server) Thaw() {
	s.t.Helper()
	if err := signalTree(s.cmd.Process.Pid, resume); err != nil {
		s.t.Fatal(err)
	}
}

// signalTree sends a signal to a process and then to all of its descendants. PostgreSQL, for example, has a child
// process for each connection.
func signalTree(pid int, signal func(pid int) error) error {
	if err := signal(pid); err != nil {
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
