//go:build linux

package javapeer

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// Starter compiles Qiao's Spring Boot starter, whose source is in the directory module, and returns the path of its
// jar. Adding the jar to a service's class path is enough to enable the starter.
func Starter(module string) (jar string, err error) {
	classpath, err := Compile(module, filepath.Join(module, "src", "main", "java"))
	jar, _, _ = strings.Cut(classpath, ":")
	return jar, err
}

// IOSeataStarter builds the starter for Seata's older package name, io.seata, and returns the path of its jar. Its
// source is generated from the starter in the directory module, so it needs a full Maven build. The build runs in a
// copy of that directory and of the parent pom.xml.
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
