package supported

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// BreaksFile lists the intended differences from the release. Its first lines describe its syntax.
const BreaksFile = "test/upgrade/breaks.txt"

// unexplained is the comment above the entries that UpdateBreaks has added. CheckBreaks fails until someone replaces it
// with their reason.
const unexplained = "# UNEXPLAINED: replace this line with the reason for these breaks, or undo them."

// Breaks returns the listed breaks of one kind, such as "api", without that prefix.
func Breaks(root, kind string) (listed []string, err error) {
	lines, err := readBreaks(root)
	return entries(lines, kind), err
}

// CheckBreaks returns an error unless the breaks that a check has found are exactly the listed breaks of that kind.
func CheckBreaks(root, kind string, found []string) error {
	lines, err := readBreaks(root)
	if err != nil {
		return err
	}
	var errs []error
	for _, text := range difference(found, entries(lines, kind)) {
		errs = append(errs, fmt.Errorf("not listed: %s: %s", kind, text))
	}
	for _, text := range difference(entries(lines, kind), found) {
		errs = append(errs, fmt.Errorf("listed, but not found: %s: %s", kind, text))
	}
	if slices.Contains(lines, unexplained) {
		errs = append(errs, errors.New("the entries below # UNEXPLAINED need a reason"))
	}
	if len(errs) > 0 {
		return fmt.Errorf("the breaks differ from %s (the test flag -update corrects the list):\n%w", BreaksFile, errors.Join(errs...))
	}
	return nil
}

// UpdateBreaks deletes the listed breaks of one kind that were not found, and appends the found breaks that are not
// listed.
func UpdateBreaks(root, kind string, found []string) error {
	lines, err := readBreaks(root)
	if err != nil {
		return err
	}
	for _, stale := range difference(entries(lines, kind), found) {
		lines = slices.DeleteFunc(lines, func(line string) bool { return line == kind+": "+stale })
	}
	added := difference(found, entries(lines, kind))
	if len(added) > 0 {
		lines = append(lines, "", unexplained)
	}
	for _, text := range added {
		lines = append(lines, kind+": "+text)
	}
	return os.WriteFile(filepath.Join(root, BreaksFile), []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

// kinds lists the prefixes of the entries.
var kinds = []string{"api", "offer", "output", "edit"}

// readBreaks returns the lines of BreaksFile. It refuses an entry of an unknown kind, because no check would compare it.
func readBreaks(root string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(root, BreaksFile))
	if err != nil {
		return nil, err
	}
	lines := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
	for i, line := range lines {
		kind, _, _ := strings.Cut(line, ": ")
		if line != "" && line[0] != '#' && !slices.Contains(kinds, kind) {
			return nil, fmt.Errorf("%s:%d: want a comment, or an entry of one of the kinds %v", BreaksFile, i+1, kinds)
		}
	}
	return lines, nil
}

func entries(lines []string, kind string) (texts []string) {
	for _, line := range lines {
		if text, ok := strings.CutPrefix(line, kind+": "); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

// difference returns the texts of a that b lacks, sorted and without duplicates.
func difference(a, b []string) []string {
	sorted := slices.Compact(slices.Sorted(slices.Values(a)))
	return slices.DeleteFunc(sorted, func(text string) bool { return slices.Contains(b, text) })
}
