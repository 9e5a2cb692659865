// Package callback carries out phase two of the branches that are enlisted over HTTP, by the calling convention of
// package rm/tcc/remote. Such a branch is an ordinary TCC or compensable branch whose application data has its URLs,
// so any node can end it.
package callback

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
)

// stored is the application data of a branch. A compensable branch has no Confirm.
type stored struct {
	Confirm string          `json:"confirm,omitempty"`
	Cancel  string          `json:"cancel"`
	Body    json.RawMessage `json:"body,omitempty"`
	// HeaderNames are for operators, who see no key that begins with sys::.
	HeaderNames []string          `json:"headers,omitempty"`
	Headers     map[string]string `json:"sys::headers,omitempty"`
}

// withHeaders is the application data of a branch that has headers. It has the form of Seata's action context, whose
// sys:: keys every release hides. A node that knows no headers finds no URL in it and retries, where a call without the
// tenant might be answered as an empty rollback.
type withHeaders struct {
	Context *stored `json:"actionContext"`
}

func (s *stored) encode() (string, error) {
	var data any = s
	if len(s.Headers) > 0 {
		data = withHeaders{s}
	}
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(data)
	if err == nil && !json.Valid([]byte(text.String())) { // it could be neither called, nor shown without its headers
		err = errors.New("body is nested too deeply")
	}
	return strings.TrimSpace(text.String()), err
}

func decode(text string) (*stored, error) {
	var either struct {
		stored
		withHeaders
	}
	if err := json.Unmarshal([]byte(text), &either); err != nil {
		return nil, fmt.Errorf("the branch's application data was changed in the store: %w", err)
	}
	return cmp.Or(either.Context, &either.stored), nil
}

// Registration checks a branch's URLs and headers, and returns the request that adds it to the transaction x.
func (c *Client) Registration(x string, b *operator.NewBranch) (*protocol.BranchRegister, error) {
	m := &protocol.BranchRegister{XID: x, Type: protocol.TypeTCC}
	headers, err := checkHeaders(b.Headers)
	if err != nil {
		return nil, fmt.Errorf("headers: %w", err)
	}
	data := stored{b.Confirm, b.Cancel, b.Body, slices.Sorted(maps.Keys(headers)), headers}
	switch {
	case !utf8.Valid(b.Body):
		return nil, errors.New("body is not UTF-8")
	case b.Compensate != "" && b.Confirm == "" && b.Cancel == "":
		m.Type, data.Cancel = protocol.TypeSagaAnnotation, b.Compensate
	case b.Compensate != "" || b.Confirm == "" || b.Cancel == "":
		return nil, errors.New("a branch has either confirm and cancel, or compensate")
	}
	for _, field := range [][2]string{{"confirm", b.Confirm}, {"cancel", b.Cancel}, {"compensate", b.Compensate}} {
		if field[1] == "" {
			continue
		}
		if err := c.allow.Check(field[1]); err != nil {
			return nil, fmt.Errorf("%s: %w", field[0], err)
		}
	}
	// The coordinator has a queue for each resource. With the host in it, a slow participant fills only its own.
	u, _ := url.Parse(data.Cancel) // which was checked
	m.ResourceID = u.Scheme + "://" + u.Host + "#" + b.Action
	m.ApplicationData, err = data.encode()
	return m, err
}
