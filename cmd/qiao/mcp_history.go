package main

import (
	"context"
	"fmt"
	"time"

	"github.com/qiao-tx/qiao/server/operator"
)

// searchHistoryInput is the input of the search_history tool.
type searchHistoryInput struct {
	Key      string   `json:"key,omitempty" jsonschema:"only those with this business key, such as an order number"`
	Search   string   `json:"search,omitempty" jsonschema:"only those with this text as their business key or in their name"`
	Service  string   `json:"service,omitempty" jsonschema:"only those in which this application took part"`
	Statuses []string `json:"statuses,omitempty" jsonschema:"only these outcomes: Committed, Rollbacked, TimeoutRollbacked"`
	Cause    string   `json:"cause,omitempty" jsonschema:"only those with this text in the cause of their rollback"`
	Since    string   `json:"since,omitempty" jsonschema:"only those that ended since then: an age such as 90m or 7d, or RFC 3339"`
	Until    string   `json:"until,omitempty" jsonschema:"only those that ended before then"`
	Limit    int      `json:"limit,omitempty" jsonschema:"at most so many, up to 500"`
	Cursor   string   `json:"cursor,omitempty" jsonschema:"next of the page before; a page may be empty though more follow"`
}

func (q *searchHistoryInput) fetch(ctx context.Context, c *operator.Client) (any, error) {
	f := operator.HistoryFilter{
		Key: q.Key, Search: q.Search, Service: q.Service, Statuses: q.Statuses, Cause: q.Cause, Limit: q.Limit, Cursor: q.Cursor,
	}
	bounds := []struct {
		text   string
		parsed *time.Time
	}{{q.Since, &f.Since}, {q.Until, &f.Until}}
	for _, bound := range bounds {
		if bound.text == "" {
			continue
		}
		parse := timeSetter(bound.parsed)
		if err := parse(bound.text); err != nil {
			return nil, fmt.Errorf("the time %q: %w", bound.text, err)
		}
	}

	page, err := c.History(ctx, f)
	for i := range page.Items {
		// Drop the timelines, which would fill the model's context window. The show_transaction tool returns them.
		page.Items[i].Timeline = nil
	}
	return page, err
}
