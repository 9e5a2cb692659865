package testenv

import "os"

// TreeVariable names the environment variable with a hash of all files of the tree, which
// make test sets.
const TreeVariable = "QIAO_TEST_TREE"

// UsesTree is called by a test that has the go command build packages of the tree. go test
// remembers the results of packages that have not changed, and what other programs read is
// unknown to it; a variable that the test asked for is not.
func UsesTree() { _ = os.Getenv(TreeVariable) }
