package config

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Up to Seata 2.4, server.port is the port of the console, and clients connect to that port plus 1000. The console
// usually has port 7091, or one of the next ports if a machine runs several servers. From Seata 2.5 on, server.port is
// the only port.
const (
	firstConsolePort, lastConsolePort = 7091, 7099
	consoleOffset                     = 1000
	usualPort                         = 8091
)

const serverPort, secondPort = "server.port", "second-port"

// settleServerPort interprets Seata's server.port, whose meaning depends on the Seata version for which the file was
// written. It returns the adjusted entries.
//
// If the file has another key for the listen address, server.port is ignored. Otherwise a console port such as 7091
// means that the server listens on 8091, and any other port is used as it is. The assumption is recorded in
// l.portWarning, and Load warns about it unless the environment or a flag overrides the address.
func (l *Loaded) settleServerPort(path string, entries []fileEntry, names map[string]fileTarget) []fileEntry {
	at := slices.IndexFunc(entries, func(e fileEntry) bool { return canonical(e.key) == canonical(serverPort) })
	if at < 0 {
		return entries
	}
	e := &entries[at]
	place := path + ":" + strconv.Itoa(e.line)
	other := slices.IndexFunc(entries, func(o fileEntry) bool {
		return canonical(o.key) != canonical(serverPort) && names[canonical(o.key)].setting == "listen"
	})

	port, err := strconv.Atoi(strings.TrimSpace(e.value))
	switch {
	case err != nil: // Set reports the invalid value later
	case other >= 0:
		l.Warnings = append(l.Warnings, fmt.Sprintf("%s: %s %d is ignored, as %s in line %d says where this server listens; "+
			"it has no console, and serves HTTP on the same port", place, e.key, port, entries[other].key, entries[other].line))
		return slices.Delete(entries, at, at+1)
	case port >= firstConsolePort && port <= lastConsolePort:
		e.value = strconv.Itoa(port + consoleOffset)
		l.consolePort = port
		l.assumed = fmt.Sprintf("%s: %s %d is the port of Seata's console, and the default of this server's second-port; "+
			"it listens on %d, as Seata does for clients; server.service-port or listen names a single port", place, e.key, port, port+consoleOffset)
	case port != usualPort:
		l.assumed = fmt.Sprintf("%s: %s %d is where this server listens, as Seata does from 2.5 on; Seata up to 2.4 listens for clients on %d: "+
			"if they look there, write server.service-port: %d", place, e.key, port, port+consoleOffset, port+consoleOffset)
	}
	l.assumedAt = place
	return entries
}
