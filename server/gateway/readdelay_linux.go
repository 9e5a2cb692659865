package gateway

import (
	"encoding/binary"
	"errors"
	"net"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// timedEvery is how many reads of a connection one is timed of: that costs a call of the system.
const timedEvery = 4

// timedReader reads from a TCP connection, and tells of some reads how long what is read had waited since it arrived at this machine.
// That is how long the server is behind with its work, whether its goroutines wait for a processor or for each other.
type timedReader struct {
	net.Conn
	raw    syscall.RawConn
	waited func(d time.Duration, now time.Time)
	reads  atomic.Uint32
}

// newTimedReader returns nil if the system does not tell when something arrived.
func newTimedReader(nc net.Conn, waited func(d time.Duration, now time.Time)) *timedReader {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	refused := errors.New("the connection is closed")
	err = raw.Control(func(fd uintptr) { refused = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1) })
	if err != nil || refused != nil {
		return nil
	}
	return &timedReader{Conn: nc, raw: raw, waited: waited}
}

func (r *timedReader) Read(p []byte) (int, error) {
	if r.reads.Add(1)%timedEvery == 0 {
		r.look()
	}
	return r.Conn.Read(p)
}

// look waits until there is something to read, and reports how long that has waited. What is wrong with the connection,
// Read finds out.
func (r *timedReader) look() {
	var arrived time.Time
	err := r.raw.Read(func(fd uintptr) (done bool) {
		var first [1]byte
		var control [64]byte
		_, n, _, _, err := unix.Recvmsg(int(fd), first[:], control[:], unix.MSG_PEEK)
		if err == nil {
			arrived = arrival(control[:n])
		}
		return !errors.Is(err, unix.EAGAIN)
	})
	if now := time.Now(); err == nil && !arrived.IsZero() {
		r.waited(max(0, now.Sub(arrived)), now)
	}
}

// arrival is when something had arrived, or the zero time if the system does not say so.
func arrival(control []byte) time.Time {
	if len(control) == 0 {
		return time.Time{}
	}
	header, stamp, _, err := unix.ParseOneSocketControlMessage(control)
	if err != nil || header.Level != unix.SOL_SOCKET || header.Type != unix.SCM_TIMESTAMPNS || len(stamp) != 16 {
		return time.Time{}
	}
	return time.Unix(int64(binary.NativeEndian.Uint64(stamp)), int64(binary.NativeEndian.Uint64(stamp[8:])))
}
