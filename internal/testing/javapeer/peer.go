//go:build linux

package javapeer

import (
	"bufio"
	"bytes"
	"encoding/json"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Compile compiles Java code against the dependencies of the pom.xml in projectDir, which Maven downloads. The source
// is a single file or a directory tree. The options are passed to Maven, for example "-Dseata.version=2.5.0".
//
// The returned class path consists of jars. The first jar contains the compiled classes and the directory's
// src/main/resources, and the rest are the dependencies.
func Compile(projectDir, source string, options ...string) (classpath string, err error) {
	pom, err := os.ReadFile(filepath.Join(projectDir, "pom.xml"))
	if err != nil {
		return "", err
	}
	libraries, err := testenv.MavenClasspath(pom, options...)
	if err != nil {
		return "", err
	}
	sources := map[string][]byte{}
	err = filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if filepath.Ext(path) != ".java" {
			return nil
		}
		sources[filepath.Base(path)], err = os.ReadFile(path)
		return err
	})
	if err != nil {
		return "", err
	}
	jar, err := testenv.CompileJava(libraries, sources, filepath.Join(projectDir, "src", "main", "resources"))
	return jar + ":" + libraries, err
}

// Peer is a running Java client.
type Peer struct {
	// Ready is the first response of the program, with which it announced that it had started.
	Ready Answer

	t      testing.TB
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
	log    Log
}

// Command is one command to the Java client. The key "op" names the operation, and the remaining keys are its
// arguments.
type Command map[string]any

// Answer is the Java client's response to a command.
type Answer struct {
	XID     string
	Status  string
	Branch  int64
	Outcome string
	Port    int
	Rows    [][]string
	Events  []string
	// Error is the exception, with its causes.
	Error string
	Ready bool
}

// Program describes a Java program that reads commands and writes responses in the same way as Peer.java.
type Program struct {
	Classpath, Main string
	// Options are passed to the JVM, and Args to the program.
	Options, Args []string
}

// Launch starts a program and waits until it is ready. The program is stopped when the test ends. Java must be
// installed.
func Launch(t testing.TB, program Program) *Peer {
	t.Helper()
	p := &Peer{t: t}
	jvmOptions := []string{
		"--add-opens=java.base/java.lang=ALL-UNNAMED", // for Seata 1.4
		// On a busy machine, the first request of a starting JVM may time out. With this option, the client reconnects
		// for the next request instead of failing.
		"-Dtransport.enableTmClientChannelCheckFailFast=false",
		// Seata allows 5 seconds for its first read of a configuration file, and cannot start without this setting.
		// Passing it here avoids that time limit.
		"-Dconfig.type=file",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=info",
	}
	args := slices.Concat(jvmOptions, program.Options, []string{program.Main}, program.Args)
	p.cmd = testenv.Java(program.Classpath, args...)
	p.cmd.Stderr = &p.log
	var err error
	p.stdin, err = p.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	p.stdout = bufio.NewReader(stdout)
	if err := p.cmd.Start(); err != nil {
		t.Fatalf("start the Java client: %v", err)
	}
	t.Cleanup(func() {
		if !testenv.KeepsClasses(p.cmd) { // a normal exit is slow, and is needed only to write the class archive
			p.Kill()
		}
		p.stop()
	})
	p.Ready = p.readWithin(testenv.StartTimeout)
	if !p.Ready.Ready {
		t.Fatalf("the Java client did not get ready: %+v", p.Ready)
	}
	return p
}

// Kill ends the client at once, as a crash would.
func (p *Peer) Kill() { _ = p.cmd.Process.Kill() }

func (p *Peer) stop() {
	_ = p.stdin.Close() // the program exits at the end of its input
	// Kill a JVM that needs more than a minute to write its class archive. A later JVM will write the archive instead.
	killTimer := time.AfterFunc(time.Minute, func() { _ = p.cmd.Process.Kill() })
	_ = p.cmd.Wait()
	killTimer.Stop()
	if p.t.Failed() {
		p.t.Logf("log of the Java client:\n%s", p.log.String())
	}
}

// Write sends a command without waiting for the response. Call Read to get the response.
func (p *Peer) Write(c Command) {
	p.t.Helper()
	line, err := json.Marshal(c)
	if err != nil {
		p.t.Fatal(err)
	}
	if _, err := p.stdin.Write(append(line, '\n')); err != nil {
		p.t.Fatalf("the Java client does not read: %v", err)
	}
}

// Timeout is the longest time that a test waits for a running Java client to do something.
const Timeout = 4 * time.Minute

// Read returns the next response. It fails the test if none arrives within Timeout.
func (p *Peer) Read() Answer {
	p.t.Helper()
	return p.readWithin(Timeout)
}

func (p *Peer) readWithin(timeout time.Duration) Answer {
	p.t.Helper()
	killTimer := time.AfterFunc(timeout, func() { _ = p.cmd.Process.Kill() })
	line, err := p.stdout.ReadBytes('\n')
	killTimer.Stop()
	if err != nil {
		p.t.Fatalf("the Java client ended, or did not answer within %v: %v", timeout, err)
	}
	var a Answer
	if err := json.Unmarshal(line, &a); err != nil {
		p.t.Fatalf("the Java client answered %q: %v", line, err)
	}
	return a
}

// Log collects the log output of the Java client. It is safe for concurrent use.
type Log struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *Log) len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Len()
}

func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}
