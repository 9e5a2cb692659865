package testenv

import "os"

// TreeVariable names the environment variable that "make test" sets to a hash of all files in the source tree.
const TreeVariable = "QIAO_TEST_TREE"

// UsesTree makes a test's cached result depend on the whole source tree. Call it in a test that runs the go command to
// build other packages.
//
// go test does not know which files a child process reads, so it would reuse a stale result. It does track the
// environment variables that a test reads, so UsesTree reads TreeVariable.
func UsesTree() { _ = os.Getenv(TreeVariable) }
