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
func (k *Centre) String() string { return k.keeper.Place(k.document) }

// Text implements Document.
func (k *Centre) Text(ctx context.Context) (string, error) { return k.keeper.Text(ctx, k.document) }

// Read implements Source.
func (k *Centre) Read(ctx context.Context) (map[string]string, error) {
	text, err := k.Text(ctx)
	if err != nil {
		return nil, err
	}
	settings, err := file.Document(k.document, []byte(text))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", k, err)
	}
	all, err := k.keeper.Settings(ctx)
	if errors.Is(err, ErrForbidden) && text != "" {
		return settings, nil
	}
	if err != nil {
		return nil, err
	}
	if all == nil {
		return settings, nil
	}
	maps.Copy(all, settings)
	return all, nil
}

// Watch implements Source.
func (k *Centre) Watch(ctx context.Context, changed func()) {
	k.keeper.Follow(ctx, k.document, changed)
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
	centre, ok := source.(*Centre)
	if !ok {
		return source
	}
	keeper, ok := centre.keeper.(Searched)
	if !ok {
		return source
	}
	return &searched{centre, keeper, keys}
}

// lookupSource is the Source that Asking returns for a Searched keeper.
type searched struct {
	*Centre
	system Searched
	keys   func(known map[string]string) []string
}

// Read implements Source.
func (s *searched) Read(ctx context.Context) (map[string]string, error) {
	settings, err := s.Centre.Read(ctx)
	if err != nil {
		return nil, err
	}

	settled := make(map[string]bool) // the keys, in their Plain spelling, that need no lookup
	for key := range settings {
		settled[Plain(key)] = true
	}
	for more := true; more; {
		// Repeat until no new key appears, because one setting can determine the key of another. For example, a group's
		// cluster determines the key of the node list.
		more = false
		for _, key := range s.keys(settings) {
			if settled[Plain(key)] {
				continue
			}
			settled[Plain(key)] = true
			more = true
			text, err := s.system.Setting(ctx, key)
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
func (s *searched) Watch(ctx context.Context, changed func()) {
	s.system.FollowAll(ctx, func() []string {
		settings, _ := s.Read(ctx) // Ignore the error. The Follower calls Read too, and reports it.
		return append(s.keys(settings), s.document)
	}, changed)
}
