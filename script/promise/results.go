//go:build unix

package main

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
)

// results holds the last action and the output of each test in one run of go test, by test name. The empty name stands
// for the package as a whole.
type results struct {
	action map[string]string // run, pass, fail or skip
	output map[string][]byte
}

// parseResults parses the output of go test -json. exit is the error with which the command ended, or nil.
func parseResults(events []byte, exit error) results {
	r := results{action: map[string]string{}, output: map[string][]byte{}}
	for line := range bytes.Lines(events) {
		var e struct{ Action, Test, Output string }
		if json.Unmarshal(line, &e) != nil {
			e.Output = string(line)
		}
		if slices.Contains([]string{"run", "pass", "fail", "skip"}, e.Action) {
			r.action[e.Test] = e.Action
		} else if !strings.HasPrefix(e.Output, "=== ") {
			r.output[e.Test] = append(r.output[e.Test], e.Output...)
		}
	}
	if exit != nil {
		r.action[""] = "fail"
		r.output[""] = append(r.output[""], exit.Error()...)
	}
	return r
}

// packageFailure reports whether the package failed although no test did, for example because of a compile error or a
// leak. It also returns the package's output.
func (r results) packageFailure() (text string, ok bool) {
	for name := range r.action {
		if name != "" && r.failed(name) {
			return "", false
		}
	}
	return string(r.output[""]), r.failed("")
}

// failed reports whether a test failed or never ended.
func (r results) failed(name string) bool {
	return r.action[name] != "pass" && r.action[name] != "skip"
}

// assertionMarker is the text with which each of testify's failure messages begins.
const assertionMarker = "Error Trace:"

// failures returns the failures of a top-level test and its subtests, one for each failed assertion.
func (r results) failures(test string) (found []note) {
	if r.action[test] == "" {
		return []note{{test, "did not run"}}
	}
	var failed []string
	for name := range r.action {
		isTestOrSubtest := strings.HasPrefix(name+"/", test+"/")
		if isTestOrSubtest && r.failed(name) {
			failed = append(failed, name)
		}
	}
	slices.Sort(failed)
	for _, name := range failed {
		text := string(r.output[name])
		assertions := strings.Split(text, assertionMarker)[1:]
		for _, message := range assertions {
			found = append(found, note{name, strings.TrimSpace(message)})
		}
		hasFailedSubtest := slices.ContainsFunc(failed, func(other string) bool { return strings.HasPrefix(other, name+"/") })
		switch {
		case hasFailedSubtest:
			// The subtest reports the failure.
		case r.action[name] == "run":
			found = append(found, note{name, "did not finish\n" + text})
		case len(assertions) == 0:
			found = append(found, note{name, text})
		}
	}
	return found
}
