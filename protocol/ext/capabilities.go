package ext

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// Capabilities is a set of what a peer supports. That of Seata's peers is empty.
type Capabilities uint32

// The capabilities, in the order of capabilityNames.
const (
	CanReserve     Capabilities = 1 << iota // The node serves Reserve and Release.
	ReserveFirst                            // The node's registrations bypass the queue, as on a shared store, so a writer should always reserve first.
	CanCheckTables                          // The node serves CheckTables.
	CanShare                                // The node serves AskSharing.
	CanClaim                                // The node serves Claim.
	CanHTTP                                 // The node serves transactions over HTTP. Only other nodes are told.
	CanInquire                              // The client answers an Inquiry.
	CanReport                               // The node serves ReportHazard.
	CanKeepAlive                            // The client sends KeepAlive, and is disconnected after 4 seconds of silence. A node that opens a Link relays it.

	// Extended means that the peer reads head maps.
	Extended
	// Listed means that the peer has sent a list. Otherwise the rest of the set is what an older release may support.
	Listed

	CanWarn             // The node tells the kinds of ReportHazard that are only warnings from the others. No other node is sent them.
	CanWaitLong         // The node honours the `qiao-timeout` of a Begin.
	CanRevoke           // The node honours revocations, and the `qiao-xa-failure` of a Commit.
	SeataUndo           // The client writes and undoes Seata's records, not those of the Go SDK. The node tells the two kinds of client apart.
	CanTrackReads       // The node knows CheckRead and CheckWrites. Whether it serves them depends on its store and its cluster.
	CanShowCalls        // The node knows the kind `unverified-call` of ReportHazard. No other node is sent it.
	CanIdentify         // The node serves Identify.
	CanShowHiddenErrors // The node knows the kind `hidden-error` of ReportHazard. No other node is sent it.
)

// capabilityNames has the name of each bit. Extended and Listed have none.
var capabilityNames = []string{"reserve", "reserve-first", "tables", "sharing", "claim", "http", "inquiry", "hazards", "keep-alive", "", "", "warnings", "long-timeouts", "revocations", "seata-undo", "reads", "unverified-calls", "identify", "hidden-errors"}

// What this release supports.
const (
	Node   = Extended | Listed | CanReserve | CanCheckTables | CanShare | CanClaim
	Client = Extended | Listed | CanInquire
)

// Has reports whether c includes all of want.
func (c Capabilities) Has(want Capabilities) bool { return c&want == want }

// GoSDK reports whether a client writes and undoes the records of the Go SDK. Its releases say that by `qiao` alone.
func (c Capabilities) GoSDK() bool { return c.Has(Extended) && !c.Has(SeataUndo) }

// SpeaksExtensions reports whether a client reads a Welcome.
func (c Capabilities) SpeaksExtensions() bool { return c.Has(Extended) || c.Has(SeataUndo) }

// String returns the list as it is sent.
func (c Capabilities) String() string {
	var names []string
	for i, name := range capabilityNames {
		if name != "" && c.Has(1<<i) {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

func (c Capabilities) head() (h Head) {
	if c.Has(Listed) {
		h = Head{protocol.HeadCapabilities: c.String()}
	}
	if c.Has(Extended) {
		h = put(h, protocol.HeadLevel, protocol.Level)
	}
	return h
}

// parseCapabilities reads the list, or assumes unlisted if there is none.
func parseCapabilities(h Head, unlisted Capabilities) Capabilities {
	c := Extended.If(has(h, protocol.HeadLevel))
	list, ok := h[protocol.HeadCapabilities]
	if !ok {
		return c | unlisted
	}
	for name := range strings.SplitSeq(list, ",") {
		if i := slices.Index(capabilityNames, name); name != "" && i >= 0 {
			c |= 1 << i
		}
	}
	return c | Listed
}

// If returns c if the condition holds, and otherwise the empty set.
func (c Capabilities) If(condition bool) Capabilities {
	if condition {
		return c
	}
	return 0
}

// Hello is on RegisterTM and RegisterRM.
type Hello struct {
	// `qiao` is 1, and turns the extensions on. A client adds its list to each RegisterRM if the node has sent one.
	// Without a list, the node assumes `inquiry`. A client with `seata-undo` sends the list on both, and leaves `qiao` out.
	Capabilities Capabilities `head:"qiao,qiao-capabilities"`
	// The secret of the application, on RegisterTM.
	Token string `head:"qiao-token"`
	// On RegisterRM, a text for each resource, in their order and separated by commas. Only resources on the same
	// database have the same text; it is empty if that is unknown. Row locks conflict across the names of one database, and the node warns of them.
	Databases string `head:"qiao-databases"`
	// On RegisterRM, a list like that of `server@age@reported`: a text that changes when another server takes over the database,
	// how many milliseconds ago it was read, and 1 if the client has reported the change itself.
	// `@files` may follow: while that text stays the same, a new `server` is a restart.
	// `@cluster@catalog` may follow that. `cluster` is the same for one database at all nodes of a Galera cluster or a replication group, where
	// `server` is empty. `catalog` is the same for all schemas of one PostgreSQL database.
	// A client registers a resource again when one of these texts changes, and after an inquiry without an XID.
	Servers string `head:"qiao-servers"`
	// On a RegisterRM that has the list of capabilities, the number of the Go SDK's preset, or `none`.
	// Other clients and releases up to 0.5.0 leave it out, so their preset is unknown.
	Preset string `head:"qiao-preset"`
}

// NoPreset is the Hello.Preset of a client without a preset.
const NoPreset = "none"

// Head encodes e.
func (e Hello) Head() Head {
	return put(e.Capabilities.head(), protocol.HeadToken, e.Token, protocol.HeadDatabases, e.Databases, protocol.HeadServers, e.Servers,
		protocol.HeadPreset, e.Preset)
}

// ParseHello decodes h.
func ParseHello(h Head) Hello {
	can := parseCapabilities(h, CanInquire.If(has(h, protocol.HeadLevel)))
	return Hello{can, h[protocol.HeadToken], h[protocol.HeadDatabases], h[protocol.HeadServers], h[protocol.HeadPreset]}
}

// Welcome is on the answer to a Hello that has `qiao` or `seata-undo`. The answer to RegisterRM has the list only for the latter.
type Welcome struct {
	// `qiao` is 1. Without a list, assume `tables`, `sharing` and `claim`, and read `qiao-reserve`: 1 stands for
	// `reserve`, and `first` for `reserve,reserve-first`. Nodes with a list send that key too.
	Capabilities Capabilities `head:"qiao,qiao-capabilities,qiao-reserve"`
	// Why the registration was refused. The body has no room for it in most versions.
	Reason string `head:"qiao-reason"`
}

// Head encodes e.
func (e Welcome) Head() Head {
	reserve := flagText(e.Capabilities.Has(CanReserve))
	if e.Capabilities.Has(CanReserve | ReserveFirst) {
		reserve = protocol.ReserveFirst
	}
	return put(e.Capabilities.head(), protocol.HeadReserve, reserve, protocol.HeadReason, e.Reason)
}

// ParseWelcome decodes h.
func ParseWelcome(h Head) Welcome {
	reserve := h[protocol.HeadReserve]
	unlisted := CanCheckTables | CanShare | CanClaim | CanReserve.If(reserve != "") | ReserveFirst.If(reserve == protocol.ReserveFirst)
	return Welcome{parseCapabilities(h, unlisted.If(has(h, protocol.HeadLevel))), h[protocol.HeadReason]}
}
