package tidy

import (
	"strings"

	"golang.org/x/mod/modfile"
)

// checkReplacements reports each replace directive of a go.mod that names a module outside of the tree. Go ignores the
// replace directives of a dependency, so users would get a version that the tests never run.
func (t *checker) checkReplacements(name string, text []byte) error {
	file, err := modfile.Parse(name, text, nil)
	if err != nil {
		return err
	}
	for _, r := range file.Replace {
		if !strings.HasPrefix(r.Old.Path+"/", t.module+"/") {
			t.report(name, r.Syntax.Start.Line, "replace", "users do not get this replacement of %s; require the version that works", r.Old.Path)
		}
	}
	return nil
}
