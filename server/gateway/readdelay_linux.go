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

// timedEvery is the sampling interval: one in this many reads of a connection is timed, because timing costs an extra
// system call.
const timedEvery = 4

// timedReader wraps a TCP connection, and measures how long incoming data waits in the kernel before the server reads
// it. Admission control uses this as its queueing delay. It shows how far behind the server is, whether its goroutines
// wait for a CPU or for each other.
type timedReader struct {
	net.Conn
	raw syscall.RawConn
	// onDelay is called with each measurement.
	onDelay func(d time.Duration, now time.Time)
	reads   atomic.Uint32
}

// newTimedReader enables receive timestamps on nc and wraps it. It returns nil if nc is not a TCP connection, or if the
// timestamps cannot be enabled.
func newTimedReader(nc net.Conn, onDelay func(d time.Duration, now time.Time)) *timedReader {
	tcp, ok := nc.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	sockoptErr := errors.New("the connection is closed")
	err = raw.Control(func(fd uintptr) { sockoptErr = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_TIMESTAMPNS, 1) })
	if err != nil || sockoptErr != nil {
		return nil
	}
	return &timedReader{Conn: nc, raw: raw, onDelay: onDelay}
}

func (r *timedReader) Read(p []byte) (int, error) {
	if r.reads.Add(1)%timedEvery == 0 {
		r.measureDelay()
	}
	return r.Conn.Read(p)
}

// measureDelay blocks until data is available, peeks at its receive timestamp, and reports the delay to r.onDelay. It
// ignores connection errors, and leaves them to the Read that follows.
func (r *timedReader) measureDelay() {
	var arrived time.Time
	err := r.raw.Read(func(fd uintptr) (done bool) {
		var first [1]byte
		var control [64]byte
		_, n, _, _, err := unix.Recvmsg(int(fd), first[:], control[:], unix.MSG_PEEK)
		if err == nil {
			arrived = arrivalTime(control[:n])
		}
		return !errors.Is(err, unix.EAGAIN)
	})
	if now := time.Now(); err == nil && !arrived.IsZero() {
		r.onDelay(max(0, now.Sub(arrived)), now)
	}
}

// arrivalTime extracts the receive timestamp from a socket control message. It returns the zero time if there is none.
func arrivalTime(control []byte) time.Time {
	if len(control) == 0 {
		return time.Time{}
	}
	header, stamp, _, err := unix.ParseOneSocketControlMessage(control)
	if err != nil {
		return time.Time{}
	}
	isTimestamp := header.Level == unix.SOL_SOCKET && header.Type == unix.SCM_TIMESTAMPNS
	const timespecSize = 16 // 8 bytes of seconds, then 8 bytes of nanoseconds
	if !isTimestamp || len(stamp) != timespecSize {
		return time.Time{}
	}
	seconds := int64(binary.NativeEndian.Uint64(stamp))
	nanoseconds := int64(binary.NativeEndian.Uint64(stamp[8:]))
	return time.Unix(seconds, nanoseconds)
}
