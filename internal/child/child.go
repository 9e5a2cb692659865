package child

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"time"
)

const (
	defaultStartTimeout = 3 * time.Minute
	// stopTimeout is long because a Java virtual machine may write its class archive before it exits.
	stopTimeout = 3 * time.Minute
)

// Process is a child process that can be killed and started again. Set the exported fields before calling Start. It is
// not safe for concurrent use.
type Process struct {
	// Name identifies the process in error messages.
	Name string
	// Command is the program and its arguments.
	Command []string
	// Dir is the working directory. If it is empty, the caller's directory is used.
	Dir string
	// Address is the host:port on which the program listens once it is ready.
	Address string
	// Health is an HTTP path that returns status 200 once the program is ready. If it is empty, the program is ready as
	// soon as it accepts connections.
	Health string
	// Log is the file that receives the program's output. Each start appends to it.
	Log string
	// Signal is the signal that Stop sends. If it is nil, the program must exit when its standard input is closed.
	Signal os.Signal
	// Group gives the program a process group on Linux, so that Kill also ends its workers.
	Group bool
	// StartTimeout limits the wait for the program to become ready. Zero means three minutes.
	StartTimeout time.Duration

	cmd    *exec.Cmd
	stdin  io.Closer
	exited chan struct{} // closed when the process has exited and err is set
	err    error
}

// PID returns the process id. The process must have been started.
func (p *Process) PID() int { return p.cmd.Process.Pid }

// Ended reports whether the process has ended, or was never started.
func (p *Process) Ended() bool {
	if p.exited == nil {
		return true
	}
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// Start starts the program and waits until it is ready.
func (p *Process) Start(ctx context.Context) error {
	if err := p.Launch(); err != nil {
		return fmt.Errorf("start the %s process: %w", p.Name, err)
	}
	return p.Await(ctx)
}

// Launch starts the program without waiting for it to become ready. Call Await for that.
func (p *Process) Launch() error {
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	p.cmd = exec.Command(p.Command[0], p.Command[1:]...)
	p.cmd.Dir = p.Dir
	p.cmd.Stdout = log
	p.cmd.Stderr = log
	p.cmd.SysProcAttr = dieWithParent()
	if p.Group {
		newGroup(p.cmd)
	}
	p.stdin, err = p.cmd.StdinPipe()
	if err != nil {
		return err
	}
	if err := p.cmd.Start(); err != nil {
		return err
	}
	p.exited = make(chan struct{})
	go func() { // ends with the process; Kill and Stop wait for it
		defer close(p.exited)
		p.err = p.cmd.Wait()
	}()
	return nil
}

// Await waits until the program is ready. It fails if the program exits first, ctx ends or StartTimeout passes.
func (p *Process) Await(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.StartTimeout, defaultStartTimeout))
	defer cancel()
	for !p.isReady(ctx) {
		timer := time.NewTimer(20 * time.Millisecond)
		select {
		case <-p.exited:
			timer.Stop()
			return fmt.Errorf("the %s process ended at once: %w\n%s", p.Name, errors.Join(p.err, ctx.Err()), p.logTail())
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("the %s process does not answer: %w\n%s", p.Name, ctx.Err(), p.logTail())
		case <-timer.C:
		}
	}
	return nil
}

// isReady checks once whether the program is ready.
func (p *Process) isReady(ctx context.Context) bool {
	if p.Health == "" {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", p.Address)
		if err != nil {
			return false
		}
		_ = conn.Close()
		return true
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Address+p.Health, nil)
	if err != nil {
		return false
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return false
	}
	_ = resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

// Kill kills the process without giving it a chance to clean up, as in a crash, and waits until it has exited.
func (p *Process) Kill() error {
	if p.Group && !p.Ended() {
		killGroup(p.PID())
	}
	if err := p.cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	<-p.exited
	return nil
}

// Stop asks the process to exit and waits until it has. If it is still running after three minutes, Stop kills it. Stop
// does nothing if the process was never started.
func (p *Process) Stop() error {
	if p.exited == nil {
		return nil
	}
	_ = p.stdin.Close() // like Signal, fails only if the process has already exited
	if p.Signal != nil {
		_ = p.cmd.Process.Signal(p.Signal)
	}
	timer := time.NewTimer(stopTimeout)
	defer timer.Stop()
	select {
	case <-p.exited:
		return nil
	case <-timer.C:
		return errors.Join(fmt.Errorf("the %s process does not end; killed", p.Name), p.Kill())
	}
}

// logTail returns the end of the program's output, for error messages.
func (p *Process) logTail() []byte {
	const maxBytes = 2000
	text, err := os.ReadFile(p.Log)
	if err != nil {
		return []byte(err.Error())
	}
	return bytes.TrimSpace(text[max(0, len(text)-maxBytes):])
}
