// Package upgrade checks that the working tree is compatible with the release, apart from the intended breaks in
// breaks.txt.
//
// The tests compare the packages, commands, settings and metrics with the record in testdata/release, and run the
// release's documented programs and samples. They also open stored data. testdata has a directory for each storage
// format, and directories stored-by-COMMIT with the data that a later commit wrote in an existing format.
package upgrade
