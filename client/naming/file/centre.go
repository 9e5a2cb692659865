package file

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/qiao-tx/qiao/internal/textfile"
)

// watchEvery is how often a file is looked at.
const watchEvery = 500 * time.Millisecond

// Centre is a file with Seata's settings as a configuration centre (centre.Source): a change takes effect while the
// programs run that follow it.
type Centre struct{ path string }

// NewCentre returns the Centre of a file in one of the forms of New.
func NewCentre(path string) *Centre { return &Centre{path} }

// String is the path.
func (c *Centre) String() string { return "file " + c.path }

// Text implements centre.Document, for a file of any form.
func (c *Centre) Text(context.Context) (string, error) {
	text, err := readFile(c.path)
	if err != nil {
		return "", err
	}
	if text, err = textfile.Decode(text); err != nil {
		return "", fmt.Errorf("%w %s: %w", ErrConfig, c.path, err)
	}
	return string(text), nil
}

// Read implements centre.Source.
func (c *Centre) Read(context.Context) (map[string]string, error) { return parseFile(c.path) }

// Watch implements centre.Source.
func (c *Centre) Watch(ctx context.Context, changed func()) {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	told, _ := os.Stat(c.path)
	changed() // for what happened before
	for before := told; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		now, _ := os.Stat(c.path) // Read says what is wrong
		// While it still changes somebody writes it, and a part of the settings would be taken for all.
		if same(now, before) && !same(now, told) {
			told = now
			changed()
		}
		before = now
	}
}

// same reports whether a file is as it was; nil is none.
func same(now, before os.FileInfo) bool {
	if now == nil || before == nil {
		return now == nil && before == nil
	}
	return os.SameFile(now, before) && now.ModTime().Equal(before.ModTime()) && now.Size() == before.Size()
}
