package schedules

// statements returns a program that runs some statements, and pays if the last statement has found or changed a row.
func statements(name string, texts ...string) program {
	return program{name, func(s *session) {
		var last answer
		for _, text := range texts {
			last = s.step(text)
		}
		if last.rows > 0 {
			s.then(pay)
		}
	}}
}

const oneCart = "INSERT INTO cart VALUES (:id, 0);"

var (
	// addItem locks a cart for its global transaction, and adds an item to the cart in a later local transaction.
	addItem = program{"add an item", func(s *session) {
		s.step("UPDATE cart SET n = 10 WHERE id = :id")
		s.commitLocal()
		s.step("INSERT INTO item VALUES (:ownid, :id)")
	}}
	countInSubquery = statements("count the items in a subquery",
		"UPDATE cart SET n = (SELECT count(*) FROM item WHERE item.n = :id) WHERE id = :id")
	lockThenCount = program{"lock the cart, then count", func(s *session) {
		s.step("UPDATE cart SET n = n + 1 WHERE id = :id")
		s.then("UPDATE cart SET n = " + s.step("SELECT count(*) FROM item WHERE item.n = :id").first + " WHERE id = :id")
	}}
)

// handWritten returns the scenarios that always run: regression tests for bugs in releases, and scenarios with more
// statements or transactions than the generated ones.
func handWritten(s *server) (all []*scenario) {
	add := func(sc scenario, level levelChoice, in ...shape) {
		sc.strict = true
		for _, shape := range in {
			all = append(all, sc.at(s, shape, level))
		}
	}
	twice := func(name string, by *addressing) scenario { return pair(s.kind(name), s.kind(name), by, 0) }
	skip := "insert ignore"
	if s == postgreSQL {
		skip = "do nothing"
	}

	// A request and its retry claim an idempotency key, or a coupon.
	add(twice(skip, byKey), defaultLevel, autocommit, first)
	add(twice(skip, byUnique), defaultLevel, autocommit, later)
	add(twice("insert", byKey), defaultLevel, autocommit)
	add(twice("update", byKey), defaultLevel, autocommit)
	add(twice("update", byUnique), defaultLevel, autocommit, later)
	add(twice("delete", byKey), defaultLevel, autocommit)
	if s != postgreSQL {
		add(twice("on duplicate key skip", byUnique), defaultLevel, first)
	}

	// The statements spell a key differently from the table.
	add(decimalKey.pair(s.kind(skip), s.kind(skip)), defaultLevel, autocommit)
	add(dateKey.pair(s.kind("insert"), s.kind("insert")), defaultLevel, autocommit)
	if s != mySQL {
		add(uuidKey.pair(s.kind("delete"), s.kind("update")), defaultLevel, autocommit)
	}

	// Under each preset, a query reads an undecided row, and a program loads and saves a row.
	for preset := 1; preset <= 2; preset++ {
		missedRead := dateKey.pair(s.kind("delete"), s.kind("select"))
		missedRead.settings.preset = preset
		add(missedRead, defaultLevel, autocommit)
		dirtyRead := pair(s.kind("insert"), s.kind("select"), byUnique, 0)
		dirtyRead.settings.preset = preset
		add(dirtyRead, defaultLevel, autocommit, later)
		add(saving(preset, saveAtOnce, s.kind("update").program(byKey)), defaultLevel, autocommit)
	}

	for _, sc := range fracturedReads(2) {
		add(sc, defaultLevel, autocommit)
		if sc.insertsLater && s == postgreSQL {
			add(sc, otherDefault, later)
			sc.settings.sharedStore = true
			add(sc, otherDefault, first)
			sc.settings.counters = true
			add(sc, defaultLevel, autocommit)
		}
	}

	// The holder commits, but not the value that the other transaction has seen.
	reinsert := statements("delete and insert again", "DELETE FROM product WHERE id = :id", "INSERT INTO product VALUES (:id, :code, 7, 1)")
	release := statements("claim and release", "INSERT INTO product VALUES (:id, :code, 7, 1)", "DELETE FROM product WHERE id = :id")
	add(scenario{programs: []program{reinsert, s.kind("update").program(byKey)}, setup: oneRow, mirrored: true}, defaultLevel, autocommit)
	add(scenario{programs: []program{release, s.kind(skip).program(byUnique)}, mirrored: true}, defaultLevel, autocommit)

	// One UPDATE fails on a unique value, and another UPDATE misses one of its two rows.
	rename := statements("take the unique value", "UPDATE product SET code = :code WHERE id = :otherid")
	add(scenario{programs: []program{s.kind("insert").program(byUnique), rename}, mirrored: true,
		setup: "INSERT INTO product VALUES (:otherid, NULL, 8, 1);"}, defaultLevel, autocommit, first)
	both := statements("update two rows", "UPDATE product SET n = n - 1 WHERE id IN (:id, :otherid) AND n >= 1")
	add(scenario{programs: []program{s.kind("update").program(byKey), both}, setup: twoRows, mirrored: true}, defaultLevel, autocommit)

	// A third transaction takes the row as soon as its holder has rolled back.
	for _, sc := range []scenario{twice("update", byKey), twice(skip, byUnique)} {
		sc.programs = append(sc.programs, sc.programs[0])
		add(sc, defaultLevel, autocommit)
	}

	// A transaction that has locked a parent row must see all changes of the row's previous holder.
	if s == postgreSQL {
		add(scenario{programs: []program{addItem, lockThenCount}, setup: oneCart, mirrored: true}, otherDefault, first)
	} else {
		add(scenario{programs: []program{addItem, countInSubquery}, setup: oneCart, mirrored: true}, otherDefault, first)
	}
	return all
}
