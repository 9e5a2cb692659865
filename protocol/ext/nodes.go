package ext

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Link is on a RegisterTM with which a node connects to another, and on the answer that accepts it.
type Link struct {
	// The advertised address of the sender. The answer repeats the request's `qiao-meant` here.
	Node string `head:"qiao-node"`
	// The address of the node that the link is meant for.
	Meant string `head:"qiao-meant"`
	// That node's name in a cluster, where it may know itself by another address.
	Member string `head:"qiao-member"`
	// The request lists only `keep-alive`, and the answer has the node's list. Without one, the flag `qiao-http` stands for `http`; nodes with a list send it too.
	Capabilities Capabilities `head:"qiao,qiao-capabilities,qiao-http"`
}

// Head encodes e.
func (e Link) Head() Head {
	return put(e.Capabilities.head(), protocol.HeadNode, e.Node, protocol.HeadMeant, e.Meant, protocol.HeadMember, e.Member,
		protocol.HeadHTTP, flagText(e.Capabilities.Has(CanHTTP)))
}

// ParseLink decodes h, and reports whether it is from a node.
func ParseLink(h Head) (Link, bool) {
	can := parseCapabilities(h, CanHTTP.If(h[protocol.HeadHTTP] != ""))
	return Link{h[protocol.HeadNode], h[protocol.HeadMeant], h[protocol.HeadMember], can}, has(h, protocol.HeadNode)
}

// Channel is on the RegisterRM and UnregisterRM with which a node announces its clients over a link. An UnregisterRM
// without resources ends the channel. Phase-two requests come back over the link with the number alone.
// A RegisterRM also has `qiao-databases` and `qiao-servers` of Hello, and is repeated when they change.
type Channel struct {
	// The number of the client's connection at its node.
	Number uint64 `head:"qiao-channel"`
	// The client's ip:port, if its transport has one.
	Address netip.AddrPort `head:"qiao-address"`
	// Present, and empty, if the client may serve resources that it does not name.
	Unnamed bool `head:"qiao-unnamed"`
	// Those of the client. Without a list, assume `inquiry`. Only the Go SDK has `qiao`, by which older nodes know it.
	Capabilities Capabilities `head:"qiao,qiao-capabilities"`
}

// Head encodes e.
func (e Channel) Head() Head {
	h := put(announced(e.Capabilities).head(), protocol.HeadChannel, strconv.FormatUint(e.Number, 10))
	if e.Address.IsValid() {
		h[protocol.HeadAddress] = e.Address.String()
	}
	if e.Unnamed {
		h[protocol.HeadUnnamed] = ""
	}
	return h
}

// announced returns the capabilities of a client as other nodes are told.
func announced(c Capabilities) Capabilities { return c &^ Extended.If(!c.GoSDK()) }

// ParseChannel decodes h.
func ParseChannel(h Head) (e Channel, err error) {
	if e.Number, err = strconv.ParseUint(h[protocol.HeadChannel], 10, 64); err != nil {
		return e, fmt.Errorf("another node sent the channel number %q, which is invalid; does it run another version?", h[protocol.HeadChannel])
	}
	if text := h[protocol.HeadAddress]; text != "" {
		if e.Address, err = netip.ParseAddrPort(text); err != nil {
			return e, fmt.Errorf("another node sent the address %q, which is invalid: %w", text, err)
		}
	}
	e.Unnamed, e.Capabilities = has(h, protocol.HeadUnnamed), announced(parseCapabilities(h, CanInquire))
	return e, nil
}

// Undelivered is on a node's answer to a phase-two request that its client has not answered. The body means nothing.
type Undelivered struct {
	// The reason. The key counts even if it is empty.
	Reason string `head:"qiao-undelivered"`
	// Present, and empty, if the request was not sent because the client is gone.
	Gone bool `head:"qiao-gone"`
}

// Head encodes e.
func (e Undelivered) Head() Head {
	h := Head{protocol.HeadUndelivered: e.Reason}
	if e.Gone {
		h[protocol.HeadGone] = ""
	}
	return h
}

// ParseUndelivered decodes h, and reports whether it is such an answer.
func ParseUndelivered(h Head) (Undelivered, bool) {
	return Undelivered{h[protocol.HeadUndelivered], has(h, protocol.HeadGone)}, has(h, protocol.HeadUndelivered)
}

// Forwarded is added to a request that a node passes on to the leader or the arbiter. The client's other keys stay.
type Forwarded struct {
	// The client's id, application:ip:port. It is present, and empty, on a node's own request.
	ClientID string `head:"qiao-client"`
	// The client's service group.
	Group string `head:"qiao-group"`
	// The client has registered with this key.
	Extended bool `head:"qiao"`
	// The client may decide only transactions that its application has begun.
	OwnOnly bool `head:"qiao-own-only"`
}

// Set encodes e into a request's head map, and replaces whatever the client says of itself there.
func (e Forwarded) Set(h Head) {
	delete(h, protocol.HeadLevel)
	delete(h, protocol.HeadOwnOnly)
	h[protocol.HeadClient], h[protocol.HeadGroup] = e.ClientID, e.Group
	put(h, protocol.HeadLevel, flagText(e.Extended), protocol.HeadOwnOnly, flagText(e.OwnOnly))
}

// ParseForwarded decodes h.
func ParseForwarded(h Head) Forwarded {
	return Forwarded{h[protocol.HeadClient], h[protocol.HeadGroup], has(h, protocol.HeadLevel), has(h, protocol.HeadOwnOnly)}
}

// IsForwarded reports whether a request comes from another node.
func IsForwarded(h Head) bool { return has(h, protocol.HeadClient) }

// Operate is on a GlobalStatus request that carries an operator's action to the leader, and on its answer. A leader
// that answers without the key has done nothing.
type Operate struct {
	// The action as in the HTTP API, with a member `from` for the operator's address. In the answer it is empty for
	// success, or an error of the HTTP API.
	JSON string `head:"qiao-operate"`
}

// Head encodes e.
func (e Operate) Head() Head { return Head{protocol.HeadOperate: e.JSON} }

// ParseOperate decodes h, and reports whether it has the key.
func ParseOperate(h Head) (Operate, bool) {
	return Operate{h[protocol.HeadOperate]}, has(h, protocol.HeadOperate)
}

// Note is on a BranchRegister without an XID that asks the leader to replace a note of the store, and on its answer.
// The application data is JSON: `Kind`, `Key`, `Value`, and `Old` for the expected value.
type Note struct {
	// 1 in the request. In the answer `done`, `moved` if the note has another value, or the text of an error.
	State string `head:"qiao-note"`
	// With an error, as in Failure. Older leaders say `unknown` by the words "the outcome of the batch is unknown".
	Store string `head:"qiao-store"`
}

// Values of Note.State.
const (
	NoteAsked = "1"
	NoteDone  = "done"
	NoteMoved = "moved"
)

// Head encodes e.
func (e Note) Head() Head { return put(nil, protocol.HeadNote, e.State, protocol.HeadStore, e.Store) }

// ParseNote decodes h.
func ParseNote(h Head) Note {
	e := Note{h[protocol.HeadNote], h[protocol.HeadStore]}
	if e.Store == "" && strings.Contains(e.State, "the outcome of the batch is unknown") {
		e.Store = protocol.MaybeWritten
	}
	return e
}

// StripRequest removes from a client's request what only nodes may send, for people whose roles they have checked.
func StripRequest(h Head) {
	delete(h, protocol.HeadOperate)
	delete(h, protocol.HeadNote)
}

// StripAnswer removes from the leader's answer what is not for the client. inDoubt means that an earlier leader may
// have done what this one has forgotten.
func StripAnswer(h Head, inDoubt bool) Head {
	delete(h, protocol.HeadAgain)
	if inDoubt {
		delete(h, protocol.HeadNever)
	}
	if len(h) == 0 {
		return nil
	}
	return h
}
