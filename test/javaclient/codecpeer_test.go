//go:build linux

package javaclient

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"os/exec"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Codecs is a Java process that runs Seata's own codecs and compressors.
type Codecs struct {
	t     testing.TB
	cmd   *exec.Cmd
	stdin io.WriteCloser
	in    *bufio.Writer
	out   *bufio.Reader
	log   javapeer.Log
	// timeout limits the wait for the next reply. It is longer for the first reply, which must wait for the process to
	// start.
	timeout time.Duration
}

// StartCodecs runs the process until the test ends.
func StartCodecs(t testing.TB) *Codecs {
	t.Helper()
	testenv.NeedJava(t)
	classpath, err := program()
	if err != nil {
		t.Fatalf("build the Java codecs: %v", err)
	}
	c := &Codecs{t: t, timeout: testenv.StartTimeout}
	c.cmd = testenv.Java(classpath, "qiao.Codecs")
	c.cmd.Stderr = &c.log
	c.stdin, err = c.cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := c.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	c.in, c.out = bufio.NewWriter(c.stdin), bufio.NewReader(stdout)
	if err := c.cmd.Start(); err != nil {
		t.Fatalf("start the Java codecs: %v", err)
	}
	t.Cleanup(func() {
		_ = c.stdin.Close() // the process exits at the end of its input
		ended := time.AfterFunc(patience, func() { _ = c.cmd.Process.Kill() })
		_ = c.cmd.Wait()
		ended.Stop()
		if t.Failed() {
			t.Logf("log of the Java codecs:\n%s", c.log.String())
		}
	})
	return c
}

// Translate makes Java decode body with the codec from, and encode the message again with the codec to. The error is
// Java's exception.
func (c *Codecs) Translate(from, to byte, body []byte) ([]byte, error) {
	return c.call('t', from, to, body)
}

// Compress compresses body with the Java compressor that has the given id.
func (c *Codecs) Compress(id byte, body []byte) ([]byte, error) { return c.call('c', id, 0, body) }

// Decompress is the inverse of Compress.
func (c *Codecs) Decompress(id byte, packed []byte) ([]byte, error) {
	return c.call('d', id, 0, packed)
}

// call sends one request to the process, and returns its reply. Codecs.java defines the format.
func (c *Codecs) call(operation, from, to byte, b []byte) ([]byte, error) {
	c.t.Helper()
	killTimer := time.AfterFunc(c.timeout, func() { _ = c.cmd.Process.Kill() })
	defer killTimer.Stop()
	head := binary.BigEndian.AppendUint32([]byte{operation, from, to}, uint32(len(b)))
	_, _ = c.in.Write(head)
	_, _ = c.in.Write(b)
	if err := c.in.Flush(); err != nil {
		c.t.Fatalf("the Java codecs do not read: %v", err)
	}
	var answer [5]byte
	if _, err := io.ReadFull(c.out, answer[:]); err != nil {
		c.t.Fatalf("the Java codecs ended, or did not answer within %v: %v", c.timeout, err)
	}
	c.timeout = patience
	result := make([]byte, binary.BigEndian.Uint32(answer[1:]))
	if _, err := io.ReadFull(c.out, result); err != nil {
		c.t.Fatalf("the Java codecs ended: %v", err)
	}
	if answer[0] == 0 {
		return nil, fmt.Errorf("java: %s", result)
	}
	return result, nil
}
