//go:build linux

package javaclient

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// stack holds the versions of the libraries on which the application in testdata/shop runs. A library without a version
// is left out.
type stack struct {
	boot, cloud, seata string
	// seataStarter is the version of Seata's own starter, if that differs from seata.
	seataStarter          string
	alibaba, dubbo, nacos string
	// dynamic gives the application dynamic-datasource, with Druid, instead of Spring Boot's pool.
	dynamic  bool
	actuator bool
	// breaker gives the application Spring Cloud's Resilience4j and WebClient.
	breaker bool
	java8   bool
}

var (
	boot40 = stack{boot: "4.0.10", cloud: "2025.1.5", seata: "2.6.0", seataStarter: "2.5.0", dynamic: true, actuator: true}
	boot35 = stack{boot: "3.5.16", cloud: "2025.0.0", seata: "2.5.0", alibaba: "2025.0.0.0", dynamic: true}
	boot30 = stack{boot: "3.0.13", cloud: "2022.0.5", seata: "2.1.0"}

	boot32Seata20 = stack{boot: "3.2.12", cloud: "2023.0.6", seata: "2.0.0"}
	boot32Seata18 = stack{boot: "3.2.12", cloud: "2023.0.6", seata: "1.8.0"}
	boot27        = stack{boot: "2.7.18", cloud: "2021.0.9", seata: "1.6.1", alibaba: "2021.0.6.1", actuator: true, java8: true}
)

func (s stack) String() string { return "boot-" + s.boot + ",seata-" + s.seata }

// hasIOSeata reports whether Seata still uses the package io.seata. Versions are compared as text, which works while
// their major and minor numbers have one digit.
func (s stack) hasIOSeata() bool    { return s.seata < "2.1" }
func (s stack) hasRestClient() bool { return s.boot >= "3.2" }
func (s stack) hasBoot4() bool      { return s.boot >= "4" }

// httpCallers returns the names of the application's HTTP clients.
func (s stack) httpCallers() []string {
	if s.hasRestClient() {
		return []string{"feign", "restTemplate", "restClient"}
	}
	return []string{"feign", "restTemplate"}
}

// build compiles the application, and returns its class path, including the matching starter.
func (s stack) build(t *testing.T) (classpath string) {
	testenv.NeedJava(t)
	release := "17"
	buildStarter := javapeer.Starter
	if s.java8 {
		release = "8"
		testenv.InstallJava8(t)
	}
	if s.hasIOSeata() {
		buildStarter = javapeer.IOSeataStarter
	}
	starter, err := buildStarter(module)
	require.NoError(t, err)
	pom, err := os.ReadFile("testdata/shop/pom.xml")
	require.NoError(t, err)
	libraries, err := testenv.MavenClasspath(pom, s.mavenOptions()...)
	require.NoError(t, err)
	libraries += ":" + starter
	application, err := testenv.CompileJavaFor(release, libraries, s.sources(t), "testdata/shop/src/main/resources")
	require.NoError(t, err)
	return application + ":" + libraries
}

func (s stack) mavenOptions() []string {
	group := "org.apache.seata"
	if s.hasIOSeata() {
		group = "io.seata"
	}
	options := []string{
		"-Dboot.version=" + s.boot, "-Dcloud.version=" + s.cloud,
		"-Dseata.group=" + group, "-Dseata.version=" + s.seata, "-Dseata.starter.version=" + cmp.Or(s.seataStarter, s.seata),
	}
	for library, version := range map[string]string{"alibaba": s.alibaba, "dubbo": s.dubbo, "nacos": s.nacos} {
		if version != "" {
			options = append(options, "-P"+library, "-D"+library+".version="+version)
		}
	}
	if s.hasBoot4() {
		options = append(options, "-Prestclient")
	}
	if s.breaker {
		options = append(options, "-Pbreaker", "-Dwebclient.starter="+map[bool]string{true: "webclient", false: "webflux"}[s.hasBoot4()])
	}
	if s.actuator {
		options = append(options, "-Pactuator")
	}
	if s.dynamic {
		options = append(options, "-Pdynamic", "-Dboot.major="+s.boot[:1])
	}
	slices.Sort(options) // they are a part of the cache's key
	return options
}

// sources returns the application's source files that compile with the stack's libraries, with their imports adjusted
// to the stack.
func (s stack) sources(t *testing.T) map[string][]byte {
	var renamed []string
	if s.hasIOSeata() {
		renamed = append(renamed, "org.apache.seata.", "io.seata.")
	}
	if !s.hasBoot4() {
		renamed = append(renamed, "boot.restclient.", "boot.web.client.")
	}
	imports := strings.NewReplacer(renamed...)
	leftOut := map[string]bool{
		"RestClientCaller.java": !s.hasRestClient(), "DynamicStocks.java": !s.dynamic, "DubboCaller.java": s.dubbo == "",
		"ThreadedCallers.java": !s.breaker,
	}

	files, err := filepath.Glob("testdata/shop/src/main/java/qiao/shop/*.java")
	require.NoError(t, err)
	sources := map[string][]byte{}
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		if name := filepath.Base(file); !leftOut[name] {
			sources[name] = []byte(imports.Replace(string(source)))
		}
	}
	return sources
}

// inNamespace runs a test on each stack in an isolated network namespace, because Dubbo and Nacos listen on all
// interfaces. It builds the stacks first, while Maven can still download.
func inNamespace(t *testing.T, stacks []stack, test func(*testing.T, stack)) {
	if testenv.InNamespace() {
		for _, s := range stacks {
			t.Run(s.String(), func(t *testing.T) { test(t, s) })
		}
		return
	}
	for _, s := range stacks {
		s.build(t)
	}
	testenv.RunInNamespace(t, testenv.QiaoVariable+"="+testenv.QiaoProgram(t))
}

func leaveToMakeStarter(t *testing.T) {
	t.Helper()
	if !*allStacks && !testenv.InNamespace() {
		testenv.LeftTo(t, "make starter")
	}
}
