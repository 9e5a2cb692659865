// Package centre reads and watches Seata's configuration centres: servers, such as Nacos or Apollo, that hold the
// settings of many programs in one place.
//
// Most programs only pass a [Source] to client.FromCentre. Get the Source from package apollo, or from a registry's
// package below client/naming, where it shares the registry's connection:
//
//	cfg, err := client.FromCentre(ctx, registry.Centre(""), qiao.Config{ApplicationID: "orders", Resolver: registry})
//	…
//	q, err := qiao.ConnectWith(ctx, cfg)
//
// A [Follower] applies each change. While the centre is unreachable, empty or invalid, the Follower keeps the last
// valid settings, and it also saves them in a file. [Keys] lists Seata's keys, with the setting that each one controls.
// See docs/centres.md.
package centre

import (
	"context"
	"errors"
)

// Source is a configuration centre. It is safe for concurrent use.
type Source interface {
	// Read returns the current settings by key: those of the document (seata.properties), and for other keys the
	// value stored under the key itself. An empty result is not an error.
	Read(ctx context.Context) (map[string]string, error)
	// Watch calls changed whenever Read may have a new answer, until ctx ends, and only then returns. It survives
	// outages of the centre, and calls changed after each, as changes may have been missed.
	Watch(ctx context.Context, changed func())
	// String names the centre in logs and errors, without credentials.
	String() string
}

// Document is a text in a configuration centre that does not have to hold Seata's settings, such as the rules of
// Sentinel. What Registry.Centre returns for a document is a Document, too. It is safe for concurrent use.
type Document interface {
	// Text returns the document as it is now. It is empty if there is none.
	Text(ctx context.Context) (string, error)
	// Watch and String are those of Source.
	Watch(ctx context.Context, changed func())
	String() string
}

// Complete is both a Source and a Document, as each registry's centre is.
type Complete interface {
	Source
	Document
}

// ErrEmpty means that a centre has lost all its settings, which is treated as an accident.
var ErrEmpty = errors.New("the configuration centre has no settings left")

// Prefixes begin the keys that a centre is read for, where it keeps other things beside them. Those with "qiao."
// are settings of our server under its own names.
var Prefixes = []string{"client.", "service.", "server.", "transport.", "qiao."}
