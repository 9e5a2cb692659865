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

// Compile has Maven fetch what the pom.xml in a directory names, and compiles a
// source, or all below a directory of sources, with it. It returns a class path
// of jars: the classes with the directory's src/main/resources, and the libraries. Options
// are Maven's, such as "-Dseata.version=2.5.0".
func Compile(where, source string, options ...string) (classpath string, err error) {
	pom, err := os.ReadFile(filepath.Join(where, "pom.xml"))
	if err != nil {
		return "", err
	}
	libraries, err := testenv.MavenClasspath(pom, options...)
	if err != nil {
		return "", err
	}
	sources := map[string][]byte{}
	err = filepath.WalkDir(source, func(path string, _ fs.DirEntry, err error) error {
		if err == nil && filepath.Ext(path) == ".java" {
			sources[filepath.Base(path)], err = os.ReadFile(path)
		}
		return err
	})
	if err != nil {
		return "", err
	}
	jar, err := testenv.CompileJava(libraries, sources, filepath.Join(where, "src", "main", "resources"))
	return jar + ":" + libraries, err
}

// Peer is a running Java client.
type Peer struct {
	// Ready is what the program said when it was ready.
	Ready Answer

	t      testing.TB
	cmd    *exec.Cmd
	stdin  io.WriteCloser
	stdout *bufio.Reader
	log    Log
}

// Command is one command to the client: "op" names it.
type Command map[string]any

// Answer is what the client answers.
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

// Program is a Java program that is driven as Peer.java is.
type Program struct {
	Classpath, Main string
	// Options are the JVM's, Args the program's.
	Options, Args []string
}

// Launch runs a program as Start does. The machine must have Java.
func Launch(t testing.TB, program Program) *Peer {
	t.Helper()
	p := &Peer{t: t}
	p.cmd = testenv.Java(program.Classpath, slices.Concat(
		[]string{"--add-opens=java.base/java.lang=ALL-UNNAMED", // for Seata 1.4
			// A JVM that starts on a busy machine may be too slow for its first request, and connects again with the next.
			"-Dtransport.enableTmClientChannelCheckFailFast=false",
			// Seata gives its first read of a configuration file 5 seconds, and cannot start without this answer.
			"-Dconfig.type=file",
			"-Dorg.slf4j.simpleLogger.defaultLogLevel=info"},
		program.Options, []string{program.Main}, program.Args)...)
	p.cmd.Stderr = &p.log
	var err error
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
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
		if !testenv.KeepsClasses(p.cmd) { // it would take long to end by itself
			p.Kill()
		}
		p.stop()
	})
	if p.Ready = p.readWithin(testenv.StartTimeout); !p.Ready.Ready {
		t.Fatalf("the Java client did not get ready: %+v", p.Ready)
	}
	return p
}

// Kill ends the client at once, as a crash would.
func (p *Peer) Kill() { _ = p.cmd.Process.Kill() }

func (p *Peer) stop() {
	_ = p.stdin.Close() // it ends at the end of its input
	// One that takes longer to write its classes down leaves that to another.
	ended := time.AfterFunc(time.Minute, func() { _ = p.cmd.Process.Kill() })
	_ = p.cmd.Wait()
	ended.Stop()
	if p.t.Failed() {
		p.t.Logf("log of the Java client:\n%s", p.log.String())
	}
}

// Write gives a command whose answer is read later.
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

// Timeout ends the wait for something that a running client must do.
const Timeout = 4 * time.Minute

// Read returns the next answer.
func (p *Peer) Read() Answer {
	p.t.Helper()
	return p.readWithin(Timeout)
}

func (p *Peer) readWithin(timeout time.Duration) Answer {
	p.t.Helper()
	impatient := time.AfterFunc(timeout, func() { _ = p.cmd.Process.Kill() })
	line, err := p.stdout.ReadBytes('\n')
	impatient.Stop()
	if err != nil {
		p.t.Fatalf("the Java client ended, or did not answer within %v: %v", timeout, err)
	}
	var a Answer
	if err := json.Unmarshal(line, &a); err != nil {
		p.t.Fatalf("the Java client answered %q: %v", line, err)
	}
	return a
}

// Log keeps the client's log.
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
