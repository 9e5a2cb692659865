package storage

import (
	"iter"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

const (
	// maxParticipants bounds the bytes of State.Participants.
	maxParticipants = 600
	// escapedColon stands for the colons of a host:port there.
	escapedColon = "%3A"
)

// Application returns the application that has registered the branch.
func (b *Branch) Application() string {
	name, _, _ := strings.Cut(b.ClientID, ":") // application:ip:port
	return name
}

// Service returns who carries out the branch's phase two. That is its application, or, if it was enlisted over HTTP, the
// host and port of its URL, because a caller may enlist another service.
func (b *Branch) Service() string {
	if !protocol.IsHTTPClient(b.ClientID) {
		return b.Application()
	}
	_, rest, _ := strings.Cut(b.ResourceID, "://") // scheme://host#action
	host, _, _ := strings.Cut(rest, "#")
	return host
}

// Participants returns the applications and services of the branches, other than the initiator, with colons between
// them. Those of completed branches are known from LabelParticipants.
func (s *State) Participants() string {
	all := s.Global.Labels.Get(LabelParticipants)
	add := func(name string) {
		switch {
		case name == "" || name == s.Global.ApplicationID || hasField(all, name):
		case all == "":
			all = name
		default:
			all += ":" + name
		}
	}
	for i := range s.Branches {
		b := &s.Branches[i]
		add(b.Application())
		if protocol.IsHTTPClient(b.ClientID) {
			add(strings.ReplaceAll(b.Service(), ":", escapedColon))
		}
		if len(all) > maxParticipants {
			return protocol.Truncate(all, maxParticipants)
		}
	}
	return all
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

func hasField(list, name string) bool {
	for field := range strings.SplitSeq(list, ":") {
		if field == name {
			return true
		}
	}
	return false
}
