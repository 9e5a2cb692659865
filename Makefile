# Run make without arguments to list the targets. CONTRIBUTING.md explains when to use each target.

.DEFAULT_GOAL := help
.PHONY: help build demo shop shops retries changed test ci integration contract node-version workflows check flaky race lint fuzz codecs sim mutants faults history differential concurrent schedules calltrees starter kills failover chaos promise beside neighbours coexist sagas topologies tenants isolated stores newest bench orders reads compare hotrow overload docs site screenshot chart compat tags release installs vulns clean

# You can set these variables on the command line. For example:
#   make fuzz FUZZTIME=5m
#   make sim SIM='-seeds 100000'    (or SIM='-seed 42' to replay one run)
#   make codecs CODECS='-codec-seed 42'
#   make demo DEMO='--orders 500'
#   make shop SHOP='--java all'
#   make bench BENCH='--duration 30s'
FUZZTIME ?= 10s
CODECS ?=
CONTRACT ?=
SIM ?=
MUTANTS ?=
DEMO ?=
SHOP ?=
SITE ?=
BENCH ?=
ORDERS ?= --workload all
READS ?=
SAGAS ?=
COMPARE ?=
DATABASES ?= MariaDB|MySQL|PostgreSQL
OVERLOAD ?=
KILLS ?= 4000
BESIDE ?= 5m
FAULTS ?=
HISTORY ?=
SCHEMAS ?= 200
SCHEDULES ?=
TREES ?= 10000
CASES ?= 100000
SEED ?= $(shell date +%s)
STACKS ?= .
HOTROW ?=
FAILOVER ?=
CHAOS ?=
VERSION ?=
PLATFORMS ?=
# Releases are built with this Go version, regardless of the installed version. Its standard library becomes part of the
# programs, so it must have no known vulnerabilities. make vulns reads this line.
RELEASED_WITH := go1.27.5
# These variables control make changed, ci, integration and flaky. For example:
#   make changed BASE=HEAD~3
#   make changed CHANGED=-near
#   make integration PACKAGES='./saga/... ./client/gin'
#   make flaky BASE=HEAD~3
#   make flaky PACKAGES=./saga FLAKY='-run TestTimers -count 50'
#   make flaky PACKAGES=./...    (takes a day)
BASE ?=
CHANGED ?=
PACKAGES ?=
FLAKY ?=

# Some packages hold several suites, each in files with a common prefix. $(call tests-in,FILES) expands to a pattern for
# -run or -skip that matches the tests in these files.
tests-in = '^($(shell grep -ho '^func Test[A-Za-z0-9_]*' $(1) | cut -c6- | paste -sd '|' -))$$'
STARTER_FILES := test/javaclient/starter_*_test.go
COMPAT_FILES := test/javatc/compat_*test.go
BESIDE_FILES := test/javatc/sidebyside_*_test.go

# Enable integration tests, because the long-running targets consist of them. make test disables them again.
export QIAO_INTEGRATION := 1

EVERYDAY := build|demo|test|changed|ci|integration
# $(call list-targets,OPERATOR) describes the everyday targets if OPERATOR is ~, and the other targets if it is !~.
list-targets = awk -F ':.*\#\# ' '/^[a-z]+:.*\#\# / && $$1 $(1) /^($(EVERYDAY))$$/ {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

help: ## list the targets
	@echo 'Everyday targets:'
	@$(call list-targets,~)
	@printf '\nOther targets:\n'
	@$(call list-targets,!~)

build: ## build bin/qiao
	go build -o bin/qiao ./cmd/qiao

demo: ## place thousands of orders across four services while processes crash, and end with "consistent: yes"; DEMO='--orders 500' passes options
ifneq (,$(findstring mysql,$(DEMO))) # MySQL needs the full program, which supports all databases
	@script/aloud -o bin/qiao ./cmd/qiao
	bin/qiao demo $(DEMO)
else
	@script/aloud -o bin/qiao-demo ./script/demo
	bin/qiao-demo $(DEMO)
endif

shop: ## run the sample shop in Go and Java, and show the path of each transaction; SHOP='--rpc grpc --mode tcc --java stock' chooses the transport, mode and languages
	go run ./samples/shop $(SHOP)

shops: ## test the sample shop with every combination of transport, mode and languages (needs Maven)
	go test -count=1 -timeout 60m -v ./samples/shop/play -every

retries: ## test the shop behind an nginx that repeats calls: checked and unchecked with lost replies and killed processes, and without faults (needs nginx and MariaDB)
	go test -count=1 -timeout 60m -v ./samples/shop -run BehindNginx -orders 2000 -modes at,tcc
	go test -count=1 -timeout 60m -v ./samples/shop -run BehindNginx -orders 1000 -modes xa

changed: ## lint and test everything that your changes can affect; BASE=HEAD~3 sets the commit to compare with, CHANGED=-dry-run only lists the work, CHANGED=-near stops after the nearest packages
	@script/test changed $(if $(BASE),-base '$(BASE)') $(CHANGED)

test: ## run the tests that need only Go
	@script/test test

ci: ## run what CI checks: the linters, the tests of make test, the core on real databases, and Java, Dubbo and the console end to end; first prints the software that it will install
	@script/test ci $(PACKAGES)

integration: ## run make ci's checks with all integration tests, and the race detector for the core; required before an issue is resolved; PACKAGES='./saga/...' limits the run
	@script/test integration $(PACKAGES)

contract: ## test the guarantees for every pair of coordinator, transport, language, database, style and event; CONTRACT='-seed 42' passes options (needs Linux and Maven)
	go -C test/contract test -count=1 -v -timeout 2h . -all $(CONTRACT)

check: lint test ## run make lint and make test

workflows: ## lint the GitHub Actions workflows in .github/workflows
	go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

flaky: ## look for flaky tests by repeating the changed packages' tests under CPU load; BASE=HEAD~3 sets the commit to compare with, PACKAGES='./saga ./tm' chooses other packages, PACKAGES=./... all of them, FLAKY='-count 50' passes options
	@script/test flaky $(if $(BASE),-base '$(BASE)') $(if $(PACKAGES),-packages '$(PACKAGES)') $(FLAKY)

race: ## run the integration tests uncached, and extend the race detector to the tools, samples, Java suites and other modules
	@script/test race

lint: ## run gofmt, go vet, staticcheck and the project's own checks in script/tidy
	@script/test lint

fuzz: ## run every fuzz target; FUZZTIME=5m sets the time for each
	@script/fuzz $(FUZZTIME)

codecs: ## test the codecs with every corruption of every captured message, and exchange 200,000 random messages with Java's codecs in both directions; CODECS='-codec-seed 42' repeats a run
	go test -count=1 -timeout 2h ./protocol/native ./protocol/pb ./protocol/hessian ./protocol/rpc -run Damaged -every-damage
	go test -count=1 -timeout 2h -v ./test/javaclient -run CodecsOfJava -codec-messages 200000 $(CODECS)

sim: ## simulate whole clusters with their clients, and replicas that run sagas, under crashes, loss and corruption; SIM='-seeds 100000' tries more seeds
	go test -count=1 -v -timeout 24h ./server/sim -seeds 10000 $(SIM)
	go test -count=1 -v -timeout 2h ./storage/quorum -run Simulated -quorum-seeds 5000
	go test -count=1 -v -timeout 24h ./saga/internal/sim -run TestSeeds -seeds 10000 $(SIM)

mutants: ## inject bugs into copies of the source, and check that the tests catch each bug; MUTANTS='row locks' selects the bugs with these words
	go run ./script/mutants $(if $(MUTANTS),"$(MUTANTS)")

faults: ## kill and stop processes and databases at every step of a transaction, 20 times; FAULTS='-rounds 1' is enough for a first look
	go test -race -count=1 -v -timeout 24h ./test/faults -long $(FAULTS)

history: ## check isolation between clients of four databases while all processes are killed or paused; HISTORY='-seed 42 -long 1h' sets the seed and the duration
	go test -count=1 -v -timeout 24h ./test/history -run 'TestHistory$$' -long 10m $(HISTORY)

differential: ## compare AT with the plain drivers on generated schemas, statements and migrations; CASES=5000 shortens the run, SEED=42 repeats one
	go test -count=1 -v -timeout 24h ./test/differential -per-schema 250 -cases $(CASES) -seed $(SEED)

concurrent: ## compare concurrent transactions under AT with plain SQL, at both isolation levels; SCHEMAS=10 shortens the run, SEED=42 repeats one
	go test -count=1 -v -timeout 24h ./test/differential -run 'Concurrent|Cancelled' -shops $(SCHEMAS) -seed $(SEED)

schedules: ## compare AT with plain transactions for each pair of statements in every order, and for generated statements beside undecided changes (two hours on two cores); SCHEDULES='-sample 100 -seed 42' runs a sample
	go test -count=1 -v -timeout 3h ./test/schedules -parallel 3 -sample 0 $(SCHEDULES)

calltrees: ## run generated call trees through real frameworks, nginx and Java, with and without faults; TREES=500 shortens the run, SEED=42 repeats one
	go -C test/calltrees test -count=1 -v -timeout 3h . -trees $(TREES) -seed $(SEED) -control

starter: ## test the Spring Boot starter on Spring Boot 2.7 to 4 and Seata 1.6 to 2.6, with each transport, ORM and database, with Nacos, and in a shop with retries and killed processes; STACKS='jpa,PostgreSQL' selects the stacks for the lock queue's tests (needs Maven, root, and cargo or QIAO_TEST_NACOS)
	go test -count=1 -v -timeout 2h ./test/javaclient -run $(call tests-in,$(STARTER_FILES)) -all-stacks
	go test -count=1 -v -timeout 2h ./test/javaclient -run 'StarterQueues/$(STACKS)' -all-stacks
	go -C client/dubbo test -count=1 -v -timeout 2h ./internal/dubbojava -run Starter -long
	go test -count=1 -v -timeout 1h ./samples/shop/play -run DubboRetries -orders 3000

kills: ## test recovery from kill -9 of store writers, of sessions with XA branches and of sagas at every write, then run the orders sample through deployments, kills and freezes; KILLS=10000 sets the number of kills
	go test -count=1 -timeout 2h -v ./storage/replica -run Killed -args -kills $(KILLS)
	go test -count=1 -timeout 2h -v ./datasource/xa -run Killed -args -kill-rounds $(KILLS)
	go test -count=1 -timeout 2h -v ./saga -run Killed -args -rapid.checks $(KILLS) -every-step
	go test -count=1 -timeout 2h -v ./samples/orders -run Faults -long

beside: ## run Qiao's and Java's coordinators on the same tables of MariaDB, MySQL and PostgreSQL, and move clients between them under load; BESIDE=5m sets the time for each database (needs Maven)
	go test -count=1 -timeout 2h -v ./test/javatc -run $(call tests-in,$(BESIDE_FILES)) -move-for $(BESIDE)

# make neighbours tests with Consul, Eureka, Polaris, a Nacos-compatible server, Pixiu, Kafka, Jaeger, Arana, Vitess,
# ShardingSphere and seekdb. They are compiled once, into the user's cache directory. It also tests with:
#   - Envoy, if envoy is on the PATH;
#   - Seata's naming server, if QIAO_TEST_SEATA_NAMINGSERVER is its class path;
#   - Apollo, if QIAO_TEST_APOLLO is the path of apollo-configservice.jar.
neighbours: ## test with third-party servers that are slow to install (listed in the Makefile; the first run compiles them for up to half an hour); QIAO_TEST_SEATA_NAMINGSERVER and QIAO_TEST_APOLLO add two more (needs cargo and Maven)
	go test -count=1 -timeout 2h -v ./client/naming/nacos -neighbours
	go test -count=1 -timeout 1h -v ./client/naming/namingserver ./client/naming/consul ./client/naming/eureka ./client/centre/apollo -neighbours
	go test -count=1 -timeout 1h -v ./test/javaclient -run 'InOtherRegistries|InANamingServer|InApollo|InEureka' -neighbours
	go test -count=1 -timeout 1h -v -p 1 ./test/sharding ./test/javaclient -run 'Arana|Vitess|ShardingSphere' -neighbours
	QIAO_TEST_ENVOY=1 go test -count=1 -v ./client/http ./client/grpc -run Envoy
	go -C client/rocketmq test -count=1 -timeout 1h -v . -neighbours
	go -C client/dubbomq test -count=1 -timeout 1h -v . -neighbours
	go -C samples/gozero mod tidy -diff
	go -C samples/gozero vet -tags no_k8s .
	go -C samples/gozero test -tags no_k8s -count=1 -v .
	go -C samples/cloudwego mod tidy -diff
	go -C samples/cloudwego vet ./...
	go -C samples/cloudwego test -count=1 -v ./...
	go -C client/pixiu mod tidy -diff
	go -C test/jaeger mod tidy -diff
	go -C client/pixiu vet ./...
	go -C client/pixiu test -count=1 -timeout 1h -v ./...
	go -C samples/kafka test -count=1 -timeout 1h -v . -neighbours
	go -C test/jaeger test -count=1 -timeout 1h -v .
	go test -count=1 -timeout 1h -v -p 1 -exec "'$(CURDIR)/script/on-seekdb'" ./storage/sqldb ./server/history ./test/differential \
		-run '^Test(Conformance|InADatabase|ATEqualsTheBareDriver|MigrationInTheMiddle.*)$$/^(MySQL|mysql)$$'

topologies: ## run transfers on replicated and pooled databases and stores during failovers, and check that the balances add up
	go test -count=1 -v -timeout 2h ./test/topologies/... -long

isolated: ## test AT and TCC across two networks that share only RocketMQ, while the broker, relays and services are killed (needs Linux, Maven and MariaDB)
	go -C client/dubbomq test -count=1 -timeout 1h -v ./internal/isolated -long

stores: ## run the tests of AT, the SQL and Redis stores and the console on every database and at full size, where make integration picks one
	go test -count=1 -timeout 2h ./datasource/at ./storage/sqldb ./storage/redis -long
	go test -count=1 -timeout 1h ./server/console -every

newest: ## run the database tests on the newest PostgreSQL, MySQL, MariaDB and Redis from conda-forge
	QIAO_TEST_NEWEST=1 go test -count=1 -timeout 2h ./datasource/... ./storage/sqldb ./storage/redis ./outbox ./saga/... ./rm/tcc/fence ./test/isolation ./test/history

failover: ## kill -9 the leader of a three-node cluster under load ten times, and measure how long no transaction can begin; FAILOVER='-how roll -kills 9' restarts all nodes instead
	go run ./test/failover $(FAILOVER)

chaos: ## kill, freeze and partition nodes and fill their disks, while shops in all modes must keep their data consistent; CHAOS='-seed 42 -kills 100 -nodes 5 -stores log,Redis' passes options (needs root)
	go run ./test/failover -how chaos -kills 30 $(CHAOS)

promise: ## check compatibility with the release: its API and commands, its programs, an upgrade under load, and its stored data
	@script/ensure-test-servers >&2
	go test -count=1 -v -timeout 2h ./test/upgrade -promise
	go test -count=1 -v -timeout 30m ./test/commands -run TestCommands -promise
	go test -count=1 -v -timeout 1h ./test/failover -run UpgradeFromTheRelease -promise

bench: build ## measure the server's speed with 1, 64 and 256 callers, compared with the best that this machine can do; BENCH='--duration 30s' passes options
	@script/bench $(BENCH)

orders: build ## benchmark an application that places orders, in every mode, on temporary databases; DATABASES='MariaDB|MySQL' selects the databases, ORDERS='--workload tpcc --duration 10s' passes options
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go test ./cmd/qiao/appbench -run '^$$' -bench 'Orders/(?i)($(DATABASES))' -benchtime 1x -timeout 24h -args -- $(ORDERS)

reads: build ## benchmark a GORM shop's reads as plain SQL, under AT with each way to read, and under XA; DATABASES=MariaDB selects the databases, READS='--workload shop --mode at,repeatable' passes options, READS=--help lists them
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go -C samples/orms/internal/readshop test -run '^$$' -bench 'Reads/(?i)($(DATABASES))' -benchtime 1x -timeout 24h -args $(READS)

coexist: ## measure how long backups and migrations wait while services use plain SQL, AT or XA; DATABASES=MariaDB selects the databases
	@go test ./test/coexist -run '^$$' -bench 'Neighbours/(?i)($(DATABASES))' -benchtime 1x -timeout 2h

sagas: ## measure the throughput and round trips of sagas under network delays, compared with a minimal logged saga; DATABASES=MariaDB selects the databases, SAGAS='-delays 1ms,5ms -callers 64 -duration 10s' passes options
	@go test ./test/sagacost -run '^$$' -bench 'Sagas/(?i)($(DATABASES))' -benchtime 1x -timeout 2h -args $(SAGAS)

tenants: ## test 500 data sources in one process, on PostgreSQL and MariaDB with their default max_connections
	go test -count=1 -timeout 2h -v ./test/tenants -long

compare: build ## benchmark the same orders under Qiao, Java Seata and seata-go; DATABASES=MariaDB selects the databases, COMPARE='--workload uncontended --jvm-warmup 1m' passes options (needs Maven)
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go -C test/seatago test -run '^$$' -bench 'Orders/(?i)($(DATABASES))' -benchtime 1x -timeout 24h -args $(COMPARE)

hotrow: build ## benchmark a Spring service with and without the starter: its failures on one hot row, alone and together with Go, and its throughput on uncontended rows; HOTROW='-hot-for 30s -hot-orm jpa -hot-database PostgreSQL' passes options (needs Maven)
	@QIAO_TEST_QIAO='$(CURDIR)/bin/qiao' go test ./test/javaclient -run '^$$' -bench Starter -benchtime 1x -timeout 24h -args $(HOTROW)

overload: build ## limit a server to 15% of a CPU, offer it three times its capacity, and measure which requests are refused and how long the others take; OVERLOAD passes options to the server (needs root)
	@script/overload $(OVERLOAD)

docs: ## regenerate the generated parts of the manual and of the Markdown pages next to the code
	go test ./server/config -run Documentation -update
	go test ./protocol/ext ./server/txn ./server/api ./server/daemon ./test/schedules -run Document -rewrite
	go -C test/contract test . -run Document -rewrite
	go test ./datasource/at ./test/history -run Document -rewrite # the last, as they need databases

site: node-version .cache/site/installed ## check the manual, and build its website in bin/site; SITE='--base /qiao/' sets the path under which it is served (needs Node.js 26 or later)
	ln -sfn ../../.cache/site/node_modules script/site/node_modules
	npm --prefix script/site run build -- $(SITE)

node-version:
	@node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' || \
		{ echo "make site needs Node.js 26 or later on the PATH, and Debian 12 has only 18: install it from nodejs.org or conda-forge" >&2; exit 1; }

# Some npm packages contain Go files. They are installed below .cache, which ./... and the tests that scan the repository skip.
.cache/site/installed: script/site/.npmrc script/site/package.json script/site/package-lock.json
	mkdir -p $(@D)
	cp $^ $(@D)
	cd $(@D) && npm ci
	touch $@

screenshot: ## retake docs/console.png from a real server (needs Node.js, Chromium and a Chinese font)
	QIAO_REQUIRE_ALL=1 go test -count=1 ./server/console -run Screenshot -screenshot '$(CURDIR)/docs/console.png'

chart: ## check the Helm chart, and render its examples into charts/rendered for the tests (the first run compiles Helm, which takes minutes)
	go -C script/chart build -tags helm -o ../../bin/render .
	bin/render

compat: ## run Java clients of all versions against Qiao's and Java's coordinators, and regenerate test/javatc/COMPAT.md (needs Maven, takes half an hour)
	go test -count=1 -v -timeout 90m ./test/javatc -run $(call tests-in,$(COMPAT_FILES)) -clients all -processes all -coordinators qiao,java -rewrite
	go test -count=1 -v -timeout 90m ./test/javaclient ./test/javatc -skip $(call tests-in,$(STARTER_FILES) $(COMPAT_FILES) $(BESIDE_FILES)) -long
	go -C client/dubbo test -count=1 -v -timeout 90m ./internal/dubbojava -long

tags: ## start a release by writing its version into all go.mod files, committing, and tagging each module; VERSION=v1.2.3 sets the version
	go -C script/release run . tag '$(VERSION)'

release: ## build a release's programs, packages, image, jar and checksums in dist/; VERSION=v1.2.3 sets the version, PLATFORMS=linux/amd64 limits the platforms
	GOTOOLCHAIN=$(RELEASED_WITH) go -C script/release run . build '$(VERSION)' $(PLATFORMS)

installs: ## test a release as users get it: fetch and compile each module, install, upgrade and remove the .deb, and use the starter from another project (needs root and Maven)
	go -C script/release test -count=1 -v -timeout 60m . -long

vulns: ## look for known vulnerabilities in the code that Qiao calls, and fail with a message if the lookup is impossible
	@script/vulnerabilities

clean: ## remove everything that the targets have built
	rm -rf bin dist .cache
