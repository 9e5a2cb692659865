package centre

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/qiao-tx/qiao/client/naming/file"
)

// Keeper is a key-value store. Each registry whose system is one shares its connection with a configuration centre
// (see In). It is safe for concurrent use.
type Keeper interface {
	// Text returns the text under a name. It is empty if there is none.
	Text(ctx context.Context, name string) (string, error)
	// Settings returns the values of Seata's own keys (Prefixes); none where the system has only documents. The error
	// wraps ErrForbidden if the user may not read them.
	Settings(ctx context.Context) (map[string]string, error)
	// Follow is Source.Watch for the text under a name and for what Settings returns.
	Follow(ctx context.Context, name string, changed func())
	// Place names the system and the text under a name in logs and errors, without credentials.
	Place(name string) string
}

// ErrForbidden means that a Keeper denies access to single settings. That is harmless if they are in the document.
var ErrForbidden = errors.New("no access to the settings beside the document")

// In returns the configuration centre in a Keeper: a document with settings, and a text under each key that the document
// lacks.
func In(keeper Keeper, document string) *Centre { return &Centre{keeper, document} }

// Centre is the configuration centre in a Keeper. It works as long as the Keeper does.
type Centre struct {
	keeper   Keeper
	document string
}

var _ Complete = (*Centre)(nil)

// String names the system and the document.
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

// Searched is a Keeper that does not list its settings (Settings returns none), but has them under their names.
type Searched interface {
	Keeper
	// Setting returns the value of a key of Seata. It is empty if there is none.
	Setting(ctx context.Context, key string) (string, error)
	// FollowAll is Follow for all names that names returns. It asks for them again after each change.
	FollowAll(ctx context.Context, names func() []string, changed func())
}

// Asking returns source so that Read also finds settings outside of the document in a system that has to be asked for each of
// them. keys returns those that matter, given the settings that are known already.
func Asking(source Source, keys func(known map[string]string) []string) Source {
	if k, ok := source.(*Centre); ok {
		if system, ok := k.keeper.(Searched); ok {
			return &searched{k, system, keys}
		}
	}
	return source
}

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
	settled := make(map[string]bool)
	for key := range settings {
		settled[Plain(key)] = true
	}
	for more := true; more; { // one setting may name another, as a group's cluster does its nodes
		more = false
		for _, key := range s.keys(settings) {
			if settled[Plain(key)] {
				continue
			}
			settled[Plain(key)], more = true, true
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
		settings, _ := s.Read(ctx) // whoever follows the centre reads it, too, and hears the error
		return append(s.keys(settings), s.document)
	}, changed)
}
