package qiao.contract;

import org.springframework.http.HttpStatus;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** Serves requests over HTTP. */
@RestController
class HttpController {
    private final Interpreter interpreter;

    HttpController(Interpreter interpreter) {
        this.interpreter = interpreter;
    }

    @PostMapping("/run")
    ResponseEntity<String> run(@RequestParam("id") String id) {
        if (Runner.OVER_LIMIT.equals(id)) {
            return ResponseEntity.status(HttpStatus.TOO_MANY_REQUESTS).build();
        }
        return ResponseEntity.ok(interpreter.handle(id));
    }
}
