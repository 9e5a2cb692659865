package appbench

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/qiao-tx/qiao/internal/bounded"
)

// serverPrograms are the process names of database servers. They distinguish a real server from a proxy, a connection
// pooler or a tunnel.
var serverPrograms = []string{"mariadbd", "mysqld", "postgres", "postmaster"}

var errNotLocal = errors.New("no process of a database server is seen to hold the other end of a connection; " +
	"connect by TCP directly to a server on this machine, as root or as the server's user")

// cpuClock returns a function that reads the CPU time of the database server, which must run on this machine. To
// identify the server, it opens a connection and looks for the process that holds the other end. It does not ask the
// server for its process id, because that id could belong to another machine or container.
func (s Server) cpuClock(ctx context.Context) (cpuClock, error) {
	var conn net.Conn
	dsn, release, err := s.intercept(func(c net.Conn) net.Conn {
		conn = c
		return c
	})
	if err != nil {
		return nil, err
	}
	defer release()
	db, err := sql.Open(s.Driver, dsn)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	if err := db.PingContext(ctx); err != nil {
		return nil, err
	}
	server, found := findServerProcess(conn)
	if !found {
		return nil, errNotLocal
	}
	return server.cpuWithChildren, nil
}

// findServerProcess returns the main process of the database server that holds the other end of conn.
func findServerProcess(conn net.Conn) (process, bool) {
	// The addresses are swapped, because the socket to find is the server's end of
	// the connection.
	inode := socketInode(conn.RemoteAddr(), conn.LocalAddr())
	if inode == "" {
		return process{}, false
	}
	for _, p := range listProcesses() {
		if !slices.Contains(serverPrograms, p.program) || !p.hasOpenFile("socket:["+inode+"]") {
			continue
		}
		if parent, err := readProcess(p.parent); err == nil && parent.program == p.program {
			// p is a PostgreSQL backend, and its parent is the main process.
			return parent, true
		}
		return p, true
	}
	return process{}, false
}

// socketInode returns the inode of the TCP socket with the given addresses, or "" if there is none in this network
// namespace.
func socketInode(local, remote net.Addr) string {
	// These are indexes into the fields of a line in /proc/net/tcp.
	const (
		localField  = 1
		remoteField = 2
		inodeField  = 9
	)
	// Each file lists IP addresses in its own form: with 4 bytes or with 16.
	formByFile := map[string]func(net.IP) net.IP{"/proc/net/tcp": net.IP.To4, "/proc/net/tcp6": net.IP.To16}
	for file, form := range formByFile {
		localText := procAddress(local, form)
		remoteText := procAddress(remote, form)
		table, _ := bounded.Text.ReadFile(file) // /proc/net/tcp6 is missing on a kernel without IPv6
		for line := range strings.Lines(string(table)) {
			fields := strings.Fields(line)
			if len(fields) > inodeField && fields[localField] == localText && fields[remoteField] == remoteText {
				return fields[inodeField]
			}
		}
	}
	return ""
}

// procAddress formats an address as /proc/net/tcp does: the IP address as hexadecimal 32-bit words in the machine's
// byte order, then the port. On a little-endian machine, 127.0.0.1:3306 becomes "0100007F:0CEA".
func procAddress(address net.Addr, form func(net.IP) net.IP) (text string) {
	tcp, ok := address.(*net.TCPAddr)
	if !ok {
		return ""
	}
	for word := range slices.Chunk(form(tcp.IP), 4) {
		text += fmt.Sprintf("%08X", binary.NativeEndian.Uint32(word))
	}
	return fmt.Sprintf("%s:%04X", text, tcp.Port)
}

// process holds the fields of /proc/PID/stat that are needed to measure a server's CPU time.
type process struct {
	id, parent int
	program    string
	// started is the start time. It distinguishes the process from a later process that reuses its id.
	started string
	// exitedChildrenCPU is the CPU time of the child processes that have exited.
	exitedChildrenCPU time.Duration
}

func listProcesses() (all []process) {
	entries, _ := os.ReadDir("/proc") // without it, no server is found
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if p, err := readProcess(id); err == nil {
			all = append(all, p)
		}
	}
	return all
}

// readProcess parses /proc/PID/stat, which has the form "PID (program) field field ...".
func readProcess(id int) (process, error) {
	// These are indexes into the fields that follow the program's name.
	const (
		parent         = 1
		childrenUser   = 13
		childrenSystem = 14
		started        = 19
	)
	const tick = 10 * time.Millisecond // the unit of the CPU times in that file

	stat, err := bounded.Text.ReadFile(fmt.Sprintf("/proc/%d/stat", id))
	if err != nil {
		return process{}, err
	}
	open := bytes.IndexByte(stat, '(')
	end := bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[end+1:]))
	if open < 0 || end < open || len(fields) <= started {
		return process{}, fmt.Errorf("/proc/%d/stat has an unknown format", id)
	}
	number := func(field int) int {
		n, _ := strconv.Atoi(fields[field]) // these fields are always numeric
		return n
	}
	return process{
		id:                id,
		parent:            number(parent),
		program:           string(stat[open+1 : end]),
		started:           fields[started],
		exitedChildrenCPU: time.Duration(number(childrenUser)+number(childrenSystem)) * tick,
	}, nil
}

// hasOpenFile reports whether the process has an open descriptor for file, such as "socket:[12345]".
func (p process) hasOpenFile(file string) bool {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.id)) // the pattern is valid
	return slices.ContainsFunc(descriptors, func(descriptor string) bool {
		target, _ := os.Readlink(descriptor) // it may have been closed
		return target == file
	})
}

// cpuWithChildren returns the CPU time of p and of all its children, both running and exited.
func (p process) cpuWithChildren() (time.Duration, error) {
	const attempts = 100
	for range attempts {
		before, err := readProcess(p.id)
		hasEnded := err != nil || before.started != p.started // a different start time means that the id was reused
		if hasEnded {
			return 0, errors.New("the server's process has ended")
		}
		running, err := p.cpuOfRunning()
		after, _ := readProcess(p.id)
		if err == nil && after == before {
			// No child exited during the reading, so the sum is consistent. An exit
			// moves the child's time into exitedChildrenCPU, so that after differs
			// from before, and the loop reads again.
			return running + before.exitedChildrenCPU, nil
		}
	}
	return 0, errors.New("the server's processes keep ending while they are read")
}

// cpuOfRunning returns the CPU time of p and its running children. It reads their CPU clocks, because the 10 ms ticks
// in /proc are too coarse for a low order rate.
func (p process) cpuOfRunning() (sum time.Duration, err error) {
	const schedulerClock = 2
	for _, other := range listProcesses() {
		if other.id != p.id && other.parent != p.id {
			continue
		}
		// Linux derives the id of a process's CPU clock from the process id: the
		// inverted id is in the upper bits, and the kind of clock is in the lowest
		// three bits.
		clockID := int32(^other.id<<3 | schedulerClock) // computed as in clock_getcpuclockid(3)
		var used unix.Timespec
		if err := unix.ClockGettime(clockID, &used); err != nil {
			return 0, err
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}
