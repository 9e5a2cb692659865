package testenv

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/windows"
)

// errNeedsUnix fails the tests that need signals or a shell. The other tests of their packages can run on Windows.
var errNeedsUnix = fmt.Errorf("%w on Windows: run this test under WSL", errors.ErrUnsupported)

func suspend(int) error { return errNeedsUnix }

func resume(int) error { return errNeedsUnix }

func spawn([]string, string) (*process, error) { return nil, errNeedsUnix }

// lockFile waits for an exclusive lock, which lasts until the file is closed.
func lockFile(f *os.File) error {
	return windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK, 0, 1, 0, new(windows.Overlapped))
}

// checkExited returns an error if the server process has exited.
func (p *process) checkExited() error {
	var exited error
	err := p.cmd.Process.WithHandle(func(handle uintptr) {
		if event, _ := windows.WaitForSingleObject(windows.Handle(handle), 0); event == windows.WAIT_OBJECT_0 {
			exited = errors.New("the server ended at once")
		}
	})
	return errors.Join(err, exited)
}
