//go:build unix

package main

import (
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func writeFiles(t *testing.T, files map[string]string) {
	t.Helper()
	for name, text := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755))
		require.NoError(t, os.WriteFile(name, []byte(text), 0o755))
	}
}

// loggingTests is a test file whose tests append their names to the file $LOG.
const loggingTests = `package shop

import ("os"; "testing")

func TestUnit(t *testing.T) {
	log, _ := os.OpenFile(os.Getenv("LOG"), os.O_APPEND|os.O_WRONLY, 0)
	log.WriteString(t.Name() + "\n")
}

func integration(t *testing.T) {
	if os.Getenv("` + testenv.IntegrationVariable + `") == "" {
		t.Skip("` + testenv.IntegrationSkip + `")
	}
	TestUnit(t)
}

func TestStyle(t *testing.T)    { integration(t) }
func TestServer(t *testing.T)   { integration(t) }
func TestVersions(t *testing.T) { t.Run("new", integration); t.Run("old", integration) }
`

// loggingTool is a script for -toolexec that logs each run of the linker.
const loggingTool = `#!/bin/sh
case "$1 $2" in */link\ -o) echo link >>"$LOG" ;; esac
exec "$@"
`

func TestPhasesLinkOnceAndRunEachSelectedTestOnce(t *testing.T) {
	for name, c := range map[string]struct {
		subset       subset
		timed, tally string
	}{
		"all":     {subset{}, "TestUnit TestServer TestVersions/new TestVersions/old", "7 passed, 0 failed, 0 skipped"},
		"only":    {only("TestServer"), "TestServer TestUnit", "4 passed, 0 failed, 2 skipped"},
		"except":  {except("TestVersions/old", "TestServer"), "TestUnit TestVersions/new", "5 passed, 0 failed, 2 skipped"},
		"renamed": {only("TestServe"), "TestUnit", "3 passed, 1 failed, 3 skipped"},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "renamed" && runtime.GOOS != "linux" {
				testenv.Missing(t, "Linux", "the runner checks the names of tests only there")
			}
			r, out := newTestReport(t)
			log, tool := r.path("log"), r.path("tool")
			writeFiles(t, map[string]string{"go.mod": "module " + rootModule, "shop/shop_test.go": loggingTests, log: "", tool: loggingTool})
			t.Setenv("LOG", log)
			t.Setenv("GOFLAGS", "-ldflags=-w '-toolexec="+tool+"'")
			whole := invocation{module: ".", packages: []string{rootModule + "/shop"}, environment: []string{enableIntegration}}
			runPhases(t.Context(), r, []suite{newSuite("shop", whole, c.subset, []string{"TestStyle"})}, func() {
				_, err := combinedOutput(t.Context(), "sh", "-c", `echo lint >>"$LOG"`)
				assert.NoError(t, err)
			})
			_ = r.close(nil) // the tally shows failures
			require.Contains(t, out.String(), "\n"+c.tally+"\n")
			text, err := os.ReadFile(log)
			require.NoError(t, err)
			events := strings.Fields(string(text))
			assert.ElementsMatch(t, []string{"link", "lint", "TestStyle"}, events[:3])
			assert.Equal(t, strings.Fields(c.timed), events[3:])
		})
	}
}

// This finds a renamed package or test without a run of CI. Only a run can find a renamed subtest.
func TestSelectionsNameExistingTests(t *testing.T) {
	sources := map[string]string{}
	for name, text := range readTree(t) {
		if isTest(name) {
			sources[filepath.Dir(name)] += text
		}
	}
	for _, dir := range slices.AppendSeq(slices.Collect(maps.Keys(lintTests)), maps.Keys(ciScope.subsets)) {
		assert.NotEmpty(t, sources[dir], "%s has no tests", dir)
		for _, test := range slices.Concat(lintTests[dir], ciScope.subsets[dir].tests) {
			function, _, _ := strings.Cut(test, "/")
			assert.True(t, strings.Contains(sources[dir], "\nfunc "+function+"("), "%s has no %s", dir, function)
		}
	}
	for _, dir := range untimedPackages {
		assert.DirExists(t, dir)
	}
	for _, module := range ciScope.leftModules {
		assert.FileExists(t, filepath.Join(module, "go.mod"))
		assert.False(t, inFirstTier(module), "CI must run all of make test, which includes %s", module)
	}
}

func TestTheSummaryListsTestsOutsideOfTheSubset(t *testing.T) {
	r, out := newTestReport(t)
	for dir, s := range map[string]subset{"a": {}, "b": firstTierOnly, "c": only("TestA"), "d": except("TestA", "TestB/old")} {
		s.reportLeft(r, dir)
	}
	require.NoError(t, r.close(nil))
	require.Contains(t, out.String(), `== What did not run
NOT RUN: b: the integration tests: left to make integration
NOT RUN: c: the integration tests other than TestA: left to make integration
NOT RUN: d: TestA, TestB/old: left to make integration
`)
}

func TestTheSummaryListsTestsThatNeedLinuxOrRoot(t *testing.T) {
	r, out := newTestReport(t)
	writeFiles(t, map[string]string{
		"a/a_linux_test.go": "package a\nfunc TestA()\nfunc TestMain()",
		"a/b_test.go":       "//go:build linux\n\npackage a\nfunc TestB()",
		"a/c_test.go":       "//go:build unix\n\npackage a\nfunc TestC()",
		"a/d_test.go":       "//go:build windows\n\npackage a\nfunc TestD()",
	})
	require.NoError(t, reportLinuxOnly(r, "linux"))
	reportPrivileges(r, 0)
	require.Empty(t, r.notRunLines)
	require.NoError(t, reportLinuxOnly(r, "darwin"))
	reportPrivileges(r, 1000)
	require.NoError(t, r.close(nil))
	require.Contains(t, out.String(), "== What did not run\nNOT RUN: a: 2 of its tests, which need Linux\nWithout root, ")
}
