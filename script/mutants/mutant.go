package main

import (
	"embed"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// lists holds the definitions of the mutants, with one file for each area of the code. An entry looks like this:
//
//	= the mistake, in words
//	file server/txn/table.go
//	suite ./server/sim -run TestSeeds -seeds 50
//	 a line that stays
//	-a line that is removed
//	+a line that is added
//
// As in a diff, the unchanged and removed lines locate the change. They must match exactly one place in the file. Lines
// that start with # are comments.
//
//go:embed list/*.txt
var lists embed.FS

// mutant is one deliberate bug, together with the test suite that must detect it.
type mutant struct {
	name string
	// file is relative to the module's root, with slashes.
	file string
	// suite is a package, followed by the arguments for its tests.
	suite []string
	// The mutant replaces the lines old with the lines new.
	old, new string
}

// loadMutants reads all lists, in the order of their names.
func loadMutants() ([]mutant, error) {
	names, err := fs.Glob(lists, "list/*.txt")
	if err != nil {
		return nil, err
	}
	var all []mutant
	for _, name := range names {
		text, err := lists.ReadFile(name)
		if err != nil {
			return nil, err
		}
		parsed, err := parse(name, string(text))
		if err != nil {
			return nil, err
		}
		all = append(all, parsed...)
	}
	return all, nil
}

// parse parses one list of mutants. name is the file name for error messages.
func parse(name, text string) ([]mutant, error) {
	var all []mutant
	lineNumber := 0
	for line := range strings.Lines(text) {
		lineNumber++
		line = strings.TrimSuffix(line, "\n")
		if line == "" || line[0] == '#' {
			continue
		}
		if title, ok := strings.CutPrefix(line, "= "); ok {
			all = append(all, mutant{name: title})
			continue
		}
		if len(all) == 0 || !all[len(all)-1].parseLine(line) {
			return nil, fmt.Errorf("%s:%d: %q is no part of a mutant: want =, file, suite, or a line of the change", name, lineNumber, line)
		}
	}
	for _, m := range all {
		if m.file == "" || len(m.suite) == 0 || m.old == m.new {
			return nil, fmt.Errorf("%s: mutant %q needs a file, a suite and a change", name, m.name)
		}
	}
	return all, nil
}

// parseLine adds a line of the list to the mutant, and reports whether the line was valid.
func (m *mutant) parseLine(line string) bool {
	rest := line[1:] + "\n"
	switch {
	case strings.HasPrefix(line, "file "):
		m.file = strings.TrimPrefix(line, "file ")
	case strings.HasPrefix(line, "suite "):
		m.suite = strings.Fields(line)[1:]
	case line[0] == ' ':
		m.old += rest
		m.new += rest
	case line[0] == '-':
		m.old += rest
	case line[0] == '+':
		m.new += rest
	default:
		return false
	}
	return true
}

// mutatedSource returns the contents of the mutant's file with the change applied.
func (m *mutant) mutatedSource(root string) (string, error) {
	original, err := os.ReadFile(filepath.Join(root, filepath.FromSlash(m.file)))
	if err != nil {
		return "", err
	}
	// Match whole lines only. The added newline lets the file's first line match too.
	text := "\n" + string(original)
	if n := strings.Count(text, "\n"+m.old); n != 1 {
		return "", fmt.Errorf("mutant %q fits %s at %d places, want one: bring script/mutants/list up to date", m.name, m.file, n)
	}
	return strings.Replace(text, "\n"+m.old, "\n"+m.new, 1)[1:], nil
}
