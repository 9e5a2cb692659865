//go:build linux

package javapeer

import (
	"path/filepath"
	"strings"
)

// Starter compiles the Spring Boot starter in the directory module, and returns its jar. On a service's class path, that
// is all it takes.
func Starter(module string) (jar string, err error) {
	classpath, err := Compile(module, filepath.Join(module, "src", "main", "java"))
	jar, _, _ = strings.Cut(classpath, ":")
	return jar, err
}
