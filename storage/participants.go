package storage

import (
	"iter"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

const (
	// maxParticipantsBytes limits the result of State.Participants, in bytes.
	maxParticipantsBytes = 600
	// escapedColon replaces the colon of a host:port in that result, where colons separate the names.
	escapedColon = "%3A"
)

// Application returns the application that has registered the branch.
func (b *Branch) Application() string {
	name, _, _ := strings.Cut(b.ClientID, ":") // application:ip:port
	return name
}

// Service returns the name of the service that runs the branch's phase two. Usually that is the application that
// registered it. For a branch enlisted over HTTP, it is the host and port of the branch's URL, because a caller may
// enlist a different service.
func (b *Branch) Service() string {
	if !protocol.IsHTTPClient(b.ClientID) {
		return b.Application()
	}
	_, rest, _ := strings.Cut(b.ResourceID, "://") // scheme://host#action
	host, _, _ := strings.Cut(rest, "#")
	return host
}

// Participants returns the applications and services that take part in the transaction, except its initiator. The names
// are separated by colons, as in "stock:payment". Completed branches have been removed from the state, so their names
// come from LabelParticipants.
func (s *State) Participants() string {
	names := s.Global.Labels.Get(LabelParticipants)
	add := func(name string) {
		if name == "" || name == s.Global.ApplicationID || listContains(names, name) {
			return
		}
		if names == "" {
			names = name
		} else {
			names += ":" + name
		}
	}
	for i := range s.Branches {
		b := &s.Branches[i]
		add(b.Application())
		if protocol.IsHTTPClient(b.ClientID) {
			add(strings.ReplaceAll(b.Service(), ":", escapedColon))
		}
		if len(names) > maxParticipantsBytes {
			return protocol.Truncate(names, maxParticipantsBytes)
		}
	}
	return names
}

// SplitParticipants returns the names in a result of State.Participants.
func SplitParticipants(all string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for name := range strings.SplitSeq(all, ":") {
			if name != "" && !yield(strings.ReplaceAll(name, escapedColon, ":")) {
				return
			}
		}
	}
}

// listContains reports whether name is an element of a colon-separated list.
func listContains(list, name string) bool {
	for field := range strings.SplitSeq(list, ":") {
		if field == name {
			return true
		}
	}
	return false
}
