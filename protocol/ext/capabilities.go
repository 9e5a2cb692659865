package ext

import (
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/protocol"
)

// This file defines the handshake of Qiao's protocol extensions. When a client
// registers a connection, it adds a Hello to the head map (the frame's key-value
// headers, which Seata ignores), and the coordinator node responds with a Welcome.
// Each side lists its capabilities, so that the other side uses only extensions that
// are understood.
//
// Capitalized names in the comments below, such as Reserve and Claim, are requests
// that other files of this package define. Names in backquotes are keys of the head
// map or names of capabilities, as they appear on the wire.

// Capabilities is the set of protocol extensions that a peer supports. Peers exchange their sets when a client
// registers, as a comma-separated list of names. The set of a plain Seata peer is empty.
type Capabilities uint32

// The capabilities, in the order of capabilityNames. The trailing comments are copied into protocol/EXTENSIONS.md, so
// they must stay on the line of their constant.
const (
	CanReserve     Capabilities = 1 << iota // The node serves Reserve and Release.
	ReserveFirst                            // The node's registrations bypass the queue, as on a shared store, so a writer should always reserve first.
	CanCheckTables                          // The node serves CheckTables.
	CanShare                                // The node serves AskSharing.
	CanClaim                                // The node serves Claim.
	CanHTTP                                 // The node serves transactions over HTTP. This is announced only to other nodes.
	CanInquire                              // The client answers an Inquiry.
	CanReport                               // The node serves ReportHazard.
	CanKeepAlive                            // The client sends KeepAlive, and is disconnected after 4 seconds of silence. A node that opens a Link relays it.

	// Extended means that the peer reads head maps.
	Extended
	// Listed means that the peer has sent a list of capabilities. If Listed is not set, the peer runs an older release,
	// and the other bits are assumptions about that release.
	Listed

	CanWarn             // The node knows which kinds of ReportHazard are only warnings. Send those kinds to no other node.
	CanWaitLong         // The node honours the `qiao-timeout` of a Begin.
	CanRevoke           // The node honours revocations, and the `qiao-xa-failure` of a Commit.
	SeataUndo           // The client uses Seata's undo records, not the Go SDK's. The node distinguishes such clients.
	CanTrackReads       // The node knows CheckRead and CheckWrites. Whether it serves them depends on its store and its cluster.
	CanShowCalls        // The node knows the ReportHazard kind `unverified-call`. Send that kind to no other node.
	CanIdentify         // The node serves Identify.
	CanShowHiddenErrors // The node knows the ReportHazard kind `hidden-error`. Send that kind to no other node.
	CanWarnOfWrites     // The node knows the ReportHazard kinds `lost-update` and `outside-transaction`. Send those kinds to no other node.
)

// capabilityNames holds the wire name of each bit. Extended and Listed have no name, because they are not part of the
// list.
var capabilityNames = []string{
	"reserve", "reserve-first", "tables", "sharing", "claim", "http", "inquiry", "hazards", "keep-alive",
	"", "", // Extended and Listed
	"warnings", "long-timeouts", "revocations", "seata-undo", "reads", "unverified-calls", "identify", "hidden-errors",
	"write-warnings",
}

// The base capabilities of a coordinator node and of a client in this release. Callers add further capabilities to
// them.
const (
	Node   = Extended | Listed | CanReserve | CanCheckTables | CanShare | CanClaim
	Client = Extended | Listed | CanInquire
)

// Has reports whether c includes all of want.
func (c Capabilities) Has(want Capabilities) bool { return c&want == want }

// GoSDK reports whether a client writes and undoes the Go SDK's undo records. The Go SDK identifies itself only by
// sending the key `qiao` without the capability `seata-undo`.
func (c Capabilities) GoSDK() bool { return c.Has(Extended) && !c.Has(SeataUndo) }

// SpeaksExtensions reports whether a client understands extensions, and therefore reads the Welcome in the response to
// its registration.
func (c Capabilities) SpeaksExtensions() bool { return c.Has(Extended) || c.Has(SeataUndo) }

// String returns the comma-separated list of names that is sent on the wire.
func (c Capabilities) String() string {
	var names []string
	for i, name := range capabilityNames {
		if name != "" && c.Has(1<<i) {
			names = append(names, name)
		}
	}
	return strings.Join(names, ",")
}

// head encodes c as a head map: the list of names if c has Listed, and the key `qiao` if c has Extended.
func (c Capabilities) head() (h Head) {
	if c.Has(Listed) {
		h = Head{protocol.HeadCapabilities: c.String()}
	}
	if c.Has(Extended) {
		h = putNonEmpty(h, protocol.HeadLevel, protocol.Level)
	}
	return h
}

// parseCapabilities decodes the capabilities in h, and ignores unknown names. If h has no list, the peer is assumed to
// have the capabilities in assumed.
func parseCapabilities(h Head, assumed Capabilities) Capabilities {
	c := Extended.If(hasKey(h, protocol.HeadLevel))
	list, ok := h[protocol.HeadCapabilities]
	if !ok {
		return c | assumed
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

// Hello is sent with RegisterTM and RegisterRM. It describes the client to the coordinator.
type Hello struct {
	// `qiao` is 1, and enables the extensions. If the node has sent its list of capabilities, the client adds its own
	// list to each RegisterRM. If the client sends no list, the node assumes `inquiry`. A client with `seata-undo`
	// sends its list with both RegisterTM and RegisterRM, and omits `qiao`.
	Capabilities Capabilities `head:"qiao,qiao-capabilities"`
	// The application's secret. Sent with RegisterTM.
	Token string `head:"qiao-token"`
	// Sent with RegisterRM: a comma-separated list with one database identity for each resource, in the order of the
	// resources. Two resources have the same identity only if they are on the same database. An unknown identity is
	// empty. If one database is registered under several resource ids, row locks conflict across those ids, and the
	// node reports a warning.
	Databases string `head:"qiao-databases"`
	// Sent with RegisterRM: a comma-separated list with one element for each resource, of the form
	// `server@age@reported`. `server` is an identity that changes when another server takes over the database. `age` is
	// the number of milliseconds since the client read that identity. `reported` is 1 if the client has already
	// reported the change. `@files` may follow: if `server` changes but `files` does not, the server has only
	// restarted. `@cluster@catalog` may follow after that. `cluster` identifies one database across all nodes of a
	// Galera cluster or a replication group; `server` is empty there. `catalog` is the same for all schemas of one
	// PostgreSQL database. The client registers a resource again when one of these identities changes, and after an
	// inquiry without an XID.
	Servers string `head:"qiao-servers"`
	// The number of the Go SDK's preset (a numbered set of optional safety checks),
	// or `none`. Sent with a RegisterRM that has the list of capabilities. Other
	// clients and releases up to 0.5.0 omit the key, so their preset is unknown.
	Preset string `head:"qiao-preset"`
}

// NoPreset is the Hello.Preset of a client without a preset.
const NoPreset = "none"

// Head encodes e.
func (e Hello) Head() Head {
	return putNonEmpty(e.Capabilities.head(),
		protocol.HeadToken, e.Token,
		protocol.HeadDatabases, e.Databases,
		protocol.HeadServers, e.Servers,
		protocol.HeadPreset, e.Preset)
}

// ParseHello decodes h.
func ParseHello(h Head) Hello {
	assumed := CanInquire.If(hasKey(h, protocol.HeadLevel))
	return Hello{
		Capabilities: parseCapabilities(h, assumed),
		Token:        h[protocol.HeadToken],
		Databases:    h[protocol.HeadDatabases],
		Servers:      h[protocol.HeadServers],
		Preset:       h[protocol.HeadPreset],
	}
}

// Welcome is sent with the response to a Hello that has `qiao` or `seata-undo`. It describes the node to the client.
// The response to RegisterRM includes the list of capabilities only for a client with `seata-undo`.
type Welcome struct {
	// `qiao` is 1. If there is no list, assume `tables`, `sharing` and `claim`, and read `qiao-reserve`: the value 1
	// means `reserve`, and `first` means `reserve,reserve-first`. Nodes that send a list also send `qiao-reserve`.
	Capabilities Capabilities `head:"qiao,qiao-capabilities,qiao-reserve"`
	// The reason why the registration was refused. In most protocol versions, the body has no field for it.
	Reason string `head:"qiao-reason"`
}

// Head encodes e.
func (e Welcome) Head() Head {
	reserve := flagText(e.Capabilities.Has(CanReserve))
	if e.Capabilities.Has(CanReserve | ReserveFirst) {
		reserve = protocol.ReserveFirst
	}
	return putNonEmpty(e.Capabilities.head(), protocol.HeadReserve, reserve, protocol.HeadReason, e.Reason)
}

// ParseWelcome decodes h.
func ParseWelcome(h Head) Welcome {
	// An older Qiao node sends no list, so its capabilities are inferred from its other keys.
	var assumed Capabilities
	if hasKey(h, protocol.HeadLevel) {
		reserve := h[protocol.HeadReserve]
		assumed = CanCheckTables | CanShare | CanClaim
		assumed |= CanReserve.If(reserve != "")
		assumed |= ReserveFirst.If(reserve == protocol.ReserveFirst)
	}
	return Welcome{Capabilities: parseCapabilities(h, assumed), Reason: h[protocol.HeadReason]}
}
