package sentinel

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/alibaba/sentinel-golang/core/circuitbreaker"
	"github.com/alibaba/sentinel-golang/core/flow"
	"github.com/alibaba/sentinel-golang/core/isolation"

	"github.com/qiao-tx/qiao/client/centre"
)

// maxText caps the size of a document, in bytes.
const maxText = 1 << 20

// Documents are the places of rules in a configuration centre; those that are nil have none.
type Documents struct {
	// Flow, Isolation and CircuitBreaker are JSON arrays of rules, one document for each kind, as sentinel-golang's
	// own data sources read them.
	Flow, Isolation, CircuitBreaker centre.Document
	// OpenSergo is in the form that the function OpenSergo reads.
	OpenSergo centre.Document
}

// Follow returns a follower that applies the rules of the documents, in place of all that the Guard has loaded: call
// its Start before the first transaction, and then Run in a goroutine, until its context ends.
//
// If a document cannot be read, is invalid or is gone, all rules stay as they are, and the follower's Logger says so.
// The document [] takes rules away. Start uses the rules that were in force last if the centre is unreachable.
func (g *Guard) Follow(d Documents) *centre.Follower {
	places := d.places()
	f := &centre.Follower{
		Source: places,
		Wanted: func(string) bool { return true },
		Memory: centre.MemoryFile("sentinel", places.String()),
		Logger: slog.Default(),
	}
	had := map[string]string{}
	f.Take = func(texts map[string]string) error {
		var all Rules
		for _, p := range places {
			text, ok := texts[p.kind]
			if !ok && had[p.kind] != "" {
				return fmt.Errorf("%s is gone or empty: to take its rules away, write [] into it", p.document)
			}
			if !ok {
				continue
			}
			rules, err := p.parse(text)
			if err != nil {
				return fmt.Errorf("%s: %w", p.document, err)
			}
			all = all.with(rules)
		}
		if err := g.Load(all); err != nil {
			return err
		}
		had = texts
		f.Logger.Info("rules of Sentinel for global transactions are in force",
			"flow", len(all.Flow), "isolation", len(all.Isolation), "circuit breaker", len(all.CircuitBreaker))
		return nil
	}
	return f
}

// place is a document and how it is read.
type place struct {
	kind     string
	document centre.Document
	parse    func(text string) (Rules, error)
}

// places are a centre.Source whose settings are whole documents.
type places []place

func (d Documents) places() (all places) {
	for _, p := range []place{
		{"flow", d.Flow, func(text string) (r Rules, err error) { r.Flow, err = parse[flow.Rule](text); return }},
		{"isolation", d.Isolation, func(text string) (r Rules, err error) { r.Isolation, err = parse[isolation.Rule](text); return }},
		{"circuitbreaker", d.CircuitBreaker, func(text string) (r Rules, err error) {
			r.CircuitBreaker, err = parse[circuitbreaker.Rule](text)
			return
		}},
		{"opensergo", d.OpenSergo, OpenSergo},
	} {
		if p.document != nil {
			all = append(all, p)
		}
	}
	return all
}

// Read implements centre.Source.
func (p places) Read(ctx context.Context) (map[string]string, error) {
	texts := make(map[string]string)
	for _, place := range p {
		text, err := place.document.Text(ctx)
		if err != nil {
			return nil, err
		}
		if len(text) > maxText {
			return nil, fmt.Errorf("%s has %d bytes; want at most %d", place.document, len(text), maxText)
		}
		if text != "" {
			texts[place.kind] = text
		}
	}
	return texts, nil
}

// Watch implements centre.Source.
func (p places) Watch(ctx context.Context, changed func()) {
	var watching sync.WaitGroup
	for _, place := range p {
		watching.Go(func() { place.document.Watch(ctx, changed) })
	}
	watching.Wait()
}

func (p places) String() string {
	names := make([]string, len(p))
	for i, place := range p {
		names[i] = place.document.String()
	}
	return strings.Join(names, " and ")
}
