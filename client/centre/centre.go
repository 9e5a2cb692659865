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
// See docs/discovery.md.
package centre

import (
	"context"
	"errors"
)

// Source is a configuration centre. It is safe for concurrent use.
type Source interface {
	// Read returns the current settings by key. They come from the settings document, such as seata.properties. For
	// keys that the document lacks, Read uses the value that is stored under the key itself. An empty result is not an
	// error.
	Read(ctx context.Context) (map[string]string, error)
	// Watch calls changed whenever the result of Read may have changed. It blocks until ctx ends. It keeps running
	// through outages of the centre, and calls changed after each outage, because changes may have been missed.
	Watch(ctx context.Context, changed func())
	// String names the centre in logs and errors, without credentials.
	String() string
}

// Document is a text in a configuration centre. It need not hold Seata's settings, and may for example hold Sentinel's
// rules. The result of a registry's Centre method is also a Document. It is safe for concurrent use.
type Document interface {
	// Text returns the document's current text, or "" if the document does not exist.
	Text(ctx context.Context) (string, error)
	// Watch and String work as in Source.
	Watch(ctx context.Context, changed func())
	String() string
}

// Complete is both a Source and a Document, as each registry's centre is.
type Complete interface {
	Source
	Document
}

// ErrEmpty means that a centre that had settings has none left. This is treated as accidental data loss, so the
// previous settings stay in effect.
var ErrEmpty = errors.New("the configuration centre has no settings left")

// Prefixes lists the prefixes of the keys to read from a centre that also stores unrelated data. Keys that start with
// "qiao." hold settings of Qiao's server under Qiao's own names.
var Prefixes = []string{"client.", "service.", "server.", "transport.", "qiao."}
