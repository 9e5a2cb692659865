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

// serverPrograms tell a database from a proxy, a pooler or a tunnel.
var serverPrograms = []string{"mariadbd", "mysqld", "postgres", "postmaster"}

var errNotLocal = errors.New("no process of a database server is seen to hold the other end of a connection; " +
	"connect by TCP directly to a server on this machine, as root or as the server's user")

// cpuClock finds the server's processes by the socket that it has accepted. A process id that the server reports could
// be that of another machine or container.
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
	server, found := serverOf(conn)
	if !found {
		return nil, errNotLocal
	}
	return server.cpuWithChildren, nil
}

// serverOf returns the main process of the database server that holds the other end of conn.
func serverOf(conn net.Conn) (process, bool) {
	inode := socketInode(conn.RemoteAddr(), conn.LocalAddr())
	for _, p := range processes() {
		if inode == "" || !slices.Contains(serverPrograms, p.program) || !p.holds("socket:["+inode+"]") {
			continue
		}
		if parent, err := readProcess(p.parent); err == nil && parent.program == p.program { // p is a backend of PostgreSQL
			return parent, true
		}
		return p, true
	}
	return process{}, false
}

// socketInode returns "" if this network namespace has no such TCP socket.
func socketInode(local, remote net.Addr) string {
	const localField, remoteField, inodeField = 1, 2, 9
	for file, form := range map[string]func(net.IP) net.IP{"/proc/net/tcp": net.IP.To4, "/proc/net/tcp6": net.IP.To16} {
		ends := [2]string{procAddress(local, form), procAddress(remote, form)}
		table, _ := bounded.Text.ReadFile(file) // a kernel without IPv6 lacks the second
		for line := range strings.Lines(string(table)) {
			fields := strings.Fields(line)
			if len(fields) > inodeField && ends == [2]string{fields[localField], fields[remoteField]} {
				return fields[inodeField]
			}
		}
	}
	return ""
}

// procAddress writes an address as /proc/net does, in words of the machine's byte order.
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

type process struct {
	id, parent int
	program    string
	// started tells the process from a later one with its id.
	started string
	// reaped is the CPU time of its children that have ended.
	reaped time.Duration
}

func processes() (all []process) {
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

func readProcess(id int) (process, error) {
	const parent, childrenUser, childrenSystem, started = 1, 13, 14, 19 // after the program's name
	const tick = 10 * time.Millisecond
	stat, err := bounded.Text.ReadFile(fmt.Sprintf("/proc/%d/stat", id))
	if err != nil {
		return process{}, err
	}
	open, end := bytes.IndexByte(stat, '('), bytes.LastIndexByte(stat, ')')
	fields := strings.Fields(string(stat[end+1:]))
	if open < 0 || end < open || len(fields) <= started {
		return process{}, fmt.Errorf("/proc/%d/stat has an unknown format", id)
	}
	number := func(field int) int {
		n, _ := strconv.Atoi(fields[field]) // it is one
		return n
	}
	return process{
		id: id, parent: number(parent), program: string(stat[open+1 : end]), started: fields[started],
		reaped: time.Duration(number(childrenUser)+number(childrenSystem)) * tick,
	}, nil
}

func (p process) holds(file string) bool {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", p.id)) // the pattern is valid
	return slices.ContainsFunc(descriptors, func(descriptor string) bool {
		target, _ := os.Readlink(descriptor) // it may have been closed
		return target == file
	})
}

// cpuWithChildren returns the CPU time of p and of all children that it has had.
func (p process) cpuWithChildren() (time.Duration, error) {
	const attempts = 100
	for range attempts {
		before, err := readProcess(p.id)
		if err != nil || before.started != p.started {
			return 0, errors.New("the server's process has ended")
		}
		running, err := p.cpuOfRunning()
		after, _ := readProcess(p.id)
		if err == nil && after == before { // otherwise a child has ended meanwhile, and its time has moved
			return running + before.reaped, nil
		}
	}
	return 0, errors.New("the server's processes keep ending while they are read")
}

// cpuOfRunning reads the clocks of the processes, since the ticks of /proc are too coarse for a low rate.
func (p process) cpuOfRunning() (sum time.Duration, err error) {
	const schedulerClock = 2
	for _, other := range processes() {
		if other.id != p.id && other.parent != p.id {
			continue
		}
		var used unix.Timespec
		if err := unix.ClockGettime(int32(^other.id<<3|schedulerClock), &used); err != nil { // the id of clock_getcpuclockid(3)
			return 0, err
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}
