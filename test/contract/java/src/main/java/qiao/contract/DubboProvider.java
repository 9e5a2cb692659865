package qiao.contract;

import org.apache.dubbo.config.annotation.DubboService;

/** Serves requests over the protocol dubbo or Triple. */
@DubboService(filter = "rate-limit,default")
public class DubboProvider implements Runner {
    private final Interpreter interpreter;

    DubboProvider(Interpreter interpreter) {
        this.interpreter = interpreter;
    }

    @Override
    public String run(String id) {
        return interpreter.handle(id);
    }
}
