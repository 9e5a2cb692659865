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

// maxDocumentSize caps the size of a document, in bytes.
const maxDocumentSize = 1 << 20

// Documents lists the documents in a configuration centre from which [Guard.Follow] reads rules. Leave a field nil if
// there is no document of that kind.
type Documents struct {
	// Flow, Isolation and CircuitBreaker each contain a JSON array with the rules of that kind, in the format that
	// sentinel-golang's own data sources read.
	Flow, Isolation, CircuitBreaker centre.Document
	// OpenSergo contains YAML in the format that the function [OpenSergo] parses.
	OpenSergo centre.Document
}

// Follow returns a follower that watches the documents and applies their rules, replacing all rules that the Guard has
// loaded before. Call the follower's Start method before the first transaction. Then call Run in a goroutine; it
// returns when its context ends.
//
// If a document is unreadable, is invalid or has been deleted, all rules stay unchanged, and the follower's Logger
// reports the problem. To remove a document's rules, set its content to an empty array, []. If the configuration centre
// is unreachable, Start uses the most recently applied rules, which the follower caches in a file.
func (g *Guard) Follow(d Documents) *centre.Follower {
	documents := d.nonNil()
	f := &centre.Follower{
		Source: documents,
		Wanted: func(string) bool { return true },
		Memory: centre.MemoryFile("sentinel", documents.String()),
		Logger: slog.Default(),
	}
	appliedTexts := map[string]string{} // appliedTexts holds the documents whose rules are in force, by kind.
	f.Take = func(texts map[string]string) error {
		var all Rules
		for _, p := range documents {
			text, ok := texts[p.kind]
			if !ok && appliedTexts[p.kind] != "" {
				return fmt.Errorf("%s is gone or empty: to take its rules away, write [] into it", p.document)
			}
			if !ok {
				continue
			}
			rules, err := p.parse(text)
			if err != nil {
				return fmt.Errorf("%s: %w", p.document, err)
			}
			all = all.concat(rules)
		}
		if err := g.Load(all); err != nil {
			return err
		}
		appliedTexts = texts
		f.Logger.Info("rules of Sentinel for global transactions are in force",
			"flow", len(all.Flow), "isolation", len(all.Isolation), "circuit breaker", len(all.CircuitBreaker))
		return nil
	}
	return f
}

// ruleDocument pairs a rule document with the parser for its format.
type ruleDocument struct {
	// kind identifies the document in the map that ruleDocuments.Read returns.
	kind     string
	document centre.Document
	parse    func(text string) (Rules, error)
}

// ruleDocuments presents several rule documents as one centre.Source. Each setting of the source is the full text of a
// document, keyed by its kind. Empty documents are omitted.
type ruleDocuments []ruleDocument

// nonNil returns the documents that are not nil, each with its parser.
func (d Documents) nonNil() (all ruleDocuments) {
	for _, p := range []ruleDocument{
		{"flow", d.Flow, parseFlowRules},
		{"isolation", d.Isolation, parseIsolationRules},
		{"circuitbreaker", d.CircuitBreaker, parseCircuitBreakerRules},
		{"opensergo", d.OpenSergo, OpenSergo},
	} {
		if p.document != nil {
			all = append(all, p)
		}
	}
	return all
}

func parseFlowRules(text string) (Rules, error) {
	rules, err := parseJSONRules[flow.Rule](text)
	return Rules{Flow: rules}, err
}

func parseIsolationRules(text string) (Rules, error) {
	rules, err := parseJSONRules[isolation.Rule](text)
	return Rules{Isolation: rules}, err
}

func parseCircuitBreakerRules(text string) (Rules, error) {
	rules, err := parseJSONRules[circuitbreaker.Rule](text)
	return Rules{CircuitBreaker: rules}, err
}

// Read implements centre.Source.
func (p ruleDocuments) Read(ctx context.Context) (map[string]string, error) {
	texts := make(map[string]string)
	for _, doc := range p {
		text, err := doc.document.Text(ctx)
		if err != nil {
			return nil, err
		}
		if len(text) > maxDocumentSize {
			return nil, fmt.Errorf("%s has %d bytes; want at most %d", doc.document, len(text), maxDocumentSize)
		}
		if text != "" {
			texts[doc.kind] = text
		}
	}
	return texts, nil
}

// Watch implements centre.Source.
func (p ruleDocuments) Watch(ctx context.Context, changed func()) {
	var watching sync.WaitGroup
	for _, doc := range p {
		watching.Go(func() { doc.document.Watch(ctx, changed) })
	}
	watching.Wait()
}

func (p ruleDocuments) String() string {
	names := make([]string, len(p))
	for i, doc := range p {
		names[i] = doc.document.String()
	}
	return strings.Join(names, " and ")
}
