package centre

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/qiao-tx/qiao/client/naming/file"
)

// Keeper is a key-value store that can serve as a configuration centre (see In). Registries that are built on such a
// store implement it, so that the registry and the centre share a connection. It is safe for concurrent use.
type Keeper interface {
	// Text returns the text stored under name, or "" if there is none.
	Text(ctx context.Context, name string) (string, error)
	// Settings returns the settings that are stored under individual keys that start with one of the Prefixes. It
	// returns none if the store has only documents. The error wraps ErrForbidden if the user may not read those keys.
	Settings(ctx context.Context) (map[string]string, error)
	// Follow works like Source.Watch. It watches both the text stored under name and the result of Settings.
	Follow(ctx context.Context, name string, changed func())
	// Place describes the store and the given name for logs and errors, without credentials.
	Place(name string) string
}

// ErrForbidden means that a Keeper denies access to settings under individual keys. Centre ignores this error if the
// document is not empty.
var ErrForbidden = errors.New("no access to the settings beside the document")

// In returns a configuration centre that is stored in keeper. Its settings come from the named document. Settings that
// the document lacks come from individual keys.
func In(keeper Keeper, document string) *Centre { return &Centre{keeper, document} }

// Centre is a configuration centre that is stored in a Keeper. It can be used until the Keeper is closed.
type Centre struct {
	keeper   Keeper
	document string
}

var _ Complete = (*Centre)(nil)

// String describes the store and the document.
func (c *Centre) String() string { return c.keeper.Place(c.document) }

// Text implements Document.
func (c *Centre) Text(ctx context.Context) (string, error) { return c.keeper.Text(ctx, c.document) }

// Read implements Source.
func (c *Centre) Read(ctx context.Context) (map[string]string, error) {
	text, err := c.Text(ctx)
	if err != nil {
		return nil, err
	}
	fromDocument, err := file.Document(c.document, []byte(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c, err)
	}
	all, err := c.keeper.Settings(ctx)
	if errors.Is(err, ErrForbidden) && text != "" {
		return fromDocument, nil
	}
	if err != nil {
		return nil, err
	}
	if all == nil {
		return fromDocument, nil
	}
	maps.Copy(all, fromDocument)
	return all, nil
}

// Watch implements Source.
func (c *Centre) Watch(ctx context.Context, changed func()) {
	c.keeper.Follow(ctx, c.document, changed)
}

// Searched is a Keeper that stores settings under individual keys but cannot list them, such as Nacos. Its Settings
// method returns nothing, so each key must be looked up by name. See Asking.
type Searched interface {
	Keeper
	// Setting returns the value of one of Seata's keys, or "" if it is not set.
	Setting(ctx context.Context, key string) (string, error)
	// FollowAll is like Follow, but watches every name that names returns. It calls names again after each change.
	FollowAll(ctx context.Context, names func() []string, changed func())
}

// Asking wraps a source whose Keeper cannot list its keys (see Searched), so that Read also looks up the keys that the
// document lacks. Other sources are returned unchanged. keys returns the keys to look up, given the settings that have
// been read so far.
func Asking(source Source, keys func(known map[string]string) []string) Source {
	c, ok := source.(*Centre)
	if !ok {
		return source
	}
	keeper, ok := c.keeper.(Searched)
	if !ok {
		return source
	}
	return &lookupSource{c, keeper, keys}
}

// lookupSource is the Source that Asking returns for a Searched keeper.
type lookupSource struct {
	*Centre
	lookup Searched
	keys   func(known map[string]string) []string
}

// Read implements Source.
func (s *lookupSource) Read(ctx context.Context) (map[string]string, error) {
	settings, err := s.Centre.Read(ctx)
	if err != nil {
		return nil, err
	}

	seen := make(map[string]bool) // the keys, in their Plain spelling, that need no lookup
	for key := range settings {
		seen[Plain(key)] = true
	}
	for foundNewKey := true; foundNewKey; {
		// Repeat until no new key appears, because one setting can determine the key of another. For example, a group's
		// cluster determines the key of the node list.
		foundNewKey = false
		for _, key := range s.keys(settings) {
			if seen[Plain(key)] {
				continue
			}
			seen[Plain(key)] = true
			foundNewKey = true
			text, err := s.lookup.Setting(ctx, key)
			if err != nil {
				return nil, err
			}
			if text != "" {
				settings[key] = text
			}
		}
	}
	return settings, nil
}

// Watch implements Source.
func (s *lookupSource) Watch(ctx context.Context, changed func()) {
	s.lookup.FollowAll(ctx, func() []string {
		settings, _ := s.Read(ctx) // Ignore the error. The Follower calls Read too, and reports it.
		return append(s.keys(settings), s.document)
	}, changed)
}
