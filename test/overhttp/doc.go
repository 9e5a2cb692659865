// Package overhttp is empty. It exists because packages keep their import paths (see docs/packages.md). Its tests are
// the files test/system/http_*.
package overhttp
