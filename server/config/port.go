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
	servicePortOffset                 = 1000
	defaultServicePort                = 8091
)

const serverPortKey, secondPortKey = "server.port", "second-port"

// interpretServerPort interprets Seata's server.port, whose meaning depends on the Seata version for which the file was
// written. It returns the adjusted entries.
//
// If the file has another key for the listen address, server.port is ignored. Otherwise a console port such as 7091
// means that the server listens on 8091, and any other port is used as it is. The assumption is recorded in
// l.portWarning, and Load warns about it unless the environment or a flag overrides the address.
func (l *Loaded) interpretServerPort(path string, entries []fileEntry, names map[string]fileTarget) []fileEntry {
	portIndex := slices.IndexFunc(entries, func(e fileEntry) bool { return canonicalKey(e.key) == canonicalKey(serverPortKey) })
	if portIndex < 0 {
		return entries
	}
	e := &entries[portIndex]
	origin := path + ":" + strconv.Itoa(e.line)
	listenIndex := slices.IndexFunc(entries, func(o fileEntry) bool {
		return canonicalKey(o.key) != canonicalKey(serverPortKey) && names[canonicalKey(o.key)].settingKey == "listen"
	})

	port, err := strconv.Atoi(strings.TrimSpace(e.value))
	switch {
	case err != nil: // Set reports the invalid value later
	case listenIndex >= 0:
		l.Warnings = append(l.Warnings, fmt.Sprintf("%s: %s %d is ignored, as %s in line %d says where this server listens; "+
			"it serves its console on the same port", origin, e.key, port, entries[listenIndex].key, entries[listenIndex].line))
		return slices.Delete(entries, portIndex, portIndex+1)
	case port >= firstConsolePort && port <= lastConsolePort:
		e.value = strconv.Itoa(port + servicePortOffset)
		l.consolePort = port
		l.portWarning = fmt.Sprintf("%s: %s %d is the port of Seata's console, and the default of this server's second-port; "+
			"it listens on %d, as Seata does for clients; server.service-port or listen names a single port", origin, e.key, port, port+servicePortOffset)
	case port != defaultServicePort:
		l.portWarning = fmt.Sprintf("%s: %s %d is where this server listens, as Seata does from 2.5 on; Seata up to 2.4 listens for clients on %d: "+
			"if they look there, write server.service-port: %d", origin, e.key, port, port+servicePortOffset, port+servicePortOffset)
	}
	l.portOrigin = origin
	return entries
}
