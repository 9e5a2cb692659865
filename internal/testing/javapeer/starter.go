//go:build linux

package javapeer

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Starter compiles the Spring Boot starter in the directory module, and returns its jar. On a service's class path, that
// is all it takes.
func Starter(module string) (jar string, err error) {
	classpath, err := Compile(module, filepath.Join(module, "src", "main", "java"))
	jar, _, _ = strings.Cut(classpath, ":")
	return jar, err
}

// IOSeataStarter returns the jar of the starter for Seata's older package, io.seata. Its source is generated from the
// directory module, so Maven builds it, in a copy of that directory and of the pom.xml above it.
func IOSeataStarter(module string) (jar string, err error) {
	root := os.DirFS(filepath.Dir(module))
	files := map[string][]byte{}
	for _, top := range []string{"pom.xml", "java"} {
		err := fs.WalkDir(root, top, func(name string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.IsDir() && entry.Name() == "target":
				return fs.SkipDir
			case !entry.IsDir() && filepath.Ext(name) != ".md":
				files[name], err = fs.ReadFile(root, name)
			}
			return err
		})
		if err != nil {
			return "", err
		}
	}
	dir, err := testenv.MavenPackage(files)
	return filepath.Join(dir, "java", "io-seata", "target", "qiao-spring-boot-starter-io-seata-0-SNAPSHOT.jar"), err
}
