// Package centre watches Seata's configuration centres, which hold the settings of many programs.
//
// Most programs pass a [Source] to client.FromCentre. They get it from package apollo, or from a registry's package
// below client/naming, whose connection it shares. A [Follower] applies each change. It keeps the last valid
// settings, also in a file, while the centre is unreachable, empty or invalid. [Keys] lists what each of Seata's
// keys sets.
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
