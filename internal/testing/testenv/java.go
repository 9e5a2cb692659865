//go:build unix

package testenv

import (
	"archive/zip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// quickStart are options of a virtual machine that is to be ready soon and to leave
// the processors to others; what it computes later takes longer. What it has to say goes
// where it does not mix with the program's answers.
var quickStart = []string{
	"-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xlog:disable", "-Xlog:all=error:stderr",
	// Verifying classes, and collecting garbage whenever their space grows, take a sixth of a start.
	"-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote", "-XX:MetaspaceSize=256m",
}

// Java is the command that runs a Java program for a test; the arguments are options of
// the virtual machine, which come after quickStart, the main class and the program's
// own arguments. It dies with the test process.
func Java(classpath string, arguments ...string) *exec.Cmd {
	main := slices.IndexFunc(arguments, func(a string) bool { return !strings.HasPrefix(a, "-") })
	cmd := exec.Command("java", slices.Concat(quickStart, sharedClasses(classpath, arguments[main]), []string{"-cp", classpath}, arguments)...)
	cmd.SysProcAttr = diesWithParent()
	return cmd
}

// InstallJava8 returns the java program of conda-forge's OpenJDK 8.
func InstallJava8(t testing.TB) (program string) {
	t.Helper()
	return filepath.Join(CondaPackage(t, "openjdk", "8.0.472"), "bin", "java")
}

// Java8 is like Java, but runs the program on Java 8.
func Java8(t testing.TB, classpath string, arguments ...string) *exec.Cmd {
	t.Helper()
	options := slices.DeleteFunc(slices.Clone(quickStart), func(option string) bool { return strings.HasPrefix(option, "-Xlog") })
	cmd := exec.Command(InstallJava8(t), slices.Concat(options, []string{"-cp", classpath}, arguments)...)
	cmd.SysProcAttr = diesWithParent()
	return cmd
}

// StartJava returns when a program has written that it is ready. It
// ends with the test, or when kill is called.
func StartJava(t testing.TB, classpath, ready string, options []string, class string, arguments ...string) (kill func()) {
	t.Helper()
	_, kill = StartJavaCommand(t, class, Java(classpath, slices.Concat(options, []string{class}, arguments)...), ready)
	return kill
}

// StartJavaCommand is StartJava for a command of Java or Java8. The function output returns all that the program has
// written so far. The name introduces that output if the test fails.
func StartJavaCommand(t testing.TB, name string, cmd *exec.Cmd, ready string) (output func() string, kill func()) {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }() // how it ended is in its log
	output = func() string { text, _ := os.ReadFile(log.Name()); return string(text) }
	kill = func() {
		_ = cmd.Process.Kill() // fails only when it has ended
		<-ended
	}
	t.Cleanup(func() {
		if KeepsClasses(cmd) {
			_ = cmd.Process.Signal(syscall.SIGTERM) // fails only when it has ended
			select {
			case <-ended:
			case <-time.After(StartTimeout):
			}
		}
		kill()
		if t.Failed() {
			t.Logf("%s:\n%s", name, output())
		}
	})
	for deadline := time.Now().Add(StartTimeout); !strings.Contains(output(), ready); {
		select {
		case <-ended:
			t.Fatalf("%s ended at once:\n%s", name, output())
		case <-time.After(50 * time.Millisecond):
			if time.Now().After(deadline) {
				t.Fatalf("%s is not ready:\n%s", name, output())
			}
		}
	}
	return output, kill
}

// keepClasses has a virtual machine write an archive when it ends by itself.
const keepClasses = "-XX:ArchiveClassesAtExit="

// KeepsClasses reports whether a command of Java's is to leave such an archive for those after
// it: it should end by itself.
func KeepsClasses(cmd *exec.Cmd) bool {
	return slices.ContainsFunc(cmd.Args, func(a string) bool { return strings.HasPrefix(a, keepClasses) })
}

// sharedClasses are the options by which a virtual machine takes the classes of a program on
// a class path of jars as one before it had them loaded, which saves a third of its start, or
// keeps them for the next when it ends by itself. It checks by itself that the archive fits.
func sharedClasses(classpath, main string) []string {
	content := []byte(main)
	for _, entry := range filepath.SplitList(classpath) {
		info, err := os.Stat(entry)
		if err != nil {
			return nil
		}
		if !info.IsDir() { // one with configuration may stand at the end
			content = fmt.Append(content, entry, info.Size(), info.ModTime())
		}
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return nil
	}
	archive := filepath.Join(cache, "qiao", fmt.Sprintf("jvm-%.8x.jsa", sha256.Sum256(content)))
	// The first bytes are written last.
	var magic [4]byte
	file, err := os.Open(archive)
	if err == nil {
		_, err = io.ReadFull(file, magic[:])
		err = errors.Join(err, file.Close())
	}
	if err == nil && magic != [4]byte{} {
		return []string{"-XX:SharedArchiveFile=" + archive}
	}
	if isSet("CI") { // an archive costs more than it saves within one run
		return nil
	}
	// Writing it takes seconds, so of several that start now only one does.
	turn := archive + ".turn"
	taken, err := os.Stat(turn)
	if err == nil && time.Since(taken.ModTime()) < turnToKeep || os.WriteFile(turn, []byte{'\n'}, 0o600) != nil {
		return nil
	}
	return []string{keepClasses + archive}
}

// turnToKeep is how long others leave the archive to the virtual machine that is to write it.
// A test may kill that one, and then it is another's turn.
const turnToKeep = 5 * time.Minute

// CompileJava compiles sources, given by the names of their files, and returns a jar
// of their classes and of the files in a directory of resources. What has been compiled
// on this machine is not compiled again.
func CompileJava(libraries string, sources map[string][]byte, resources string) (jar string, err error) {
	return CompileJavaFor("17", libraries, sources, resources)
}

// CompileJavaFor is CompileJava for a release of Java, such as "8".
func CompileJavaFor(release, libraries string, sources map[string][]byte, resources string) (jar string, err error) {
	all := map[string][]byte{}
	err = filepath.WalkDir(resources, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || filepath.Ext(path) == ".java" {
			return err
		}
		name, err := filepath.Rel(resources, path)
		if err == nil {
			all[name], err = os.ReadFile(path)
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // not every program has some
		return "", err
	}
	content := []byte(release + libraries)
	for _, files := range []map[string][]byte{sources, all} {
		for _, name := range slices.Sorted(maps.Keys(files)) {
			content = fmt.Appendf(content, "\x00%s\x00%s", name, files[name])
		}
	}
	dir, err := Cached("java", content, func(dir string) error {
		classes := filepath.Join(dir, "classes")
		if err := compile(release, libraries, sources, filepath.Join(dir, "sources"), classes); err != nil {
			return err
		}
		for name, content := range all {
			if err := writeFile(filepath.Join(classes, name), content); err != nil {
				return err
			}
		}
		return pack(filepath.Join(dir, "classes.jar"), classes)
	})
	return filepath.Join(dir, "classes.jar"), err
}

// compile writes the sources below a directory and their classes below another.
func compile(release, libraries string, sources map[string][]byte, dir, classes string) error {
	args := []string{"-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-nowarn", "-parameters", "--release", release, "-cp", libraries, "-d", classes}
	for name, source := range sources {
		file := filepath.Join(dir, name)
		if err := writeFile(file, source); err != nil {
			return err
		}
		args = append(args, file)
	}
	if out, err := exec.Command("javac", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("javac %s: %w\n%s", strings.Join(slices.Sorted(maps.Keys(sources)), " "), err, out)
	}
	return nil
}

func writeFile(name string, content []byte) error {
	return errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600))
}

// pack makes a jar of a directory.
func pack(jar, dir string) error {
	file, err := os.Create(jar)
	if err != nil {
		return err
	}
	w := zip.NewWriter(file)
	return errors.Join(w.AddFS(os.DirFS(dir)), w.Close(), file.Close())
}
