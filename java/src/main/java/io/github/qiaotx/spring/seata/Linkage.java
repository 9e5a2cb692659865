package io.github.qiaotx.spring.seata;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.asm.ClassReader;
import org.springframework.asm.Type;
import org.springframework.core.NestedExceptionUtils;
import org.springframework.core.io.Resource;
import org.springframework.core.io.support.PathMatchingResourcePatternResolver;

/**
 * Checks whether an unknown release of Seata has all the classes and methods that the starter uses. Otherwise a missing
 * method would only show as an error in the middle of a transaction. The list comes from the starter's own class files,
 * so it cannot be out of date.
 */
public final class Linkage {
    private static final String SEATA = SeataPackage.NAME.replace('.', '/') + "/";

    // The tags of a class file's constant pool that refer to members.
    private static final int FIELD = 9;
    private static final int INTERFACE_METHOD = 11;

    private final ClassLoader loader;

    private Linkage(ClassLoader loader) {
        this.loader = loader;
    }

    /**
     * Describes the first class or member in which a class loader's Seata does not fit the starter, if there is one.
     */
    public static Optional<String> firstMismatch(ClassLoader loader) {
        try {
            new Linkage(loader).checkAll();
            return Optional.empty();
        } catch (IOException | ReflectiveOperationException | LinkageError e) {
            return Optional.of(NestedExceptionUtils.getMostSpecificCause(e).toString());
        }
    }

    private void checkAll() throws IOException, ReflectiveOperationException {
        Resource[] files = new PathMatchingResourcePatternResolver(loader)
                .getResources("classpath*:io/github/qiaotx/spring/**/*.class");
        if (files.length == 0) {
            throw new IOException("the starter's class files cannot be listed");
        }
        for (Resource file : files) {
            try (InputStream content = file.getInputStream()) {
                check(new ClassReader(content));
            }
        }
        // These classes reach Seata by reflection, and look their members up when they are initialized.
        Class.forName("io.github.qiaotx.spring.seata.RequestMerging", true, loader);
        Class.forName("io.github.qiaotx.spring.lock.Table", true, loader);
        Class.forName("io.github.qiaotx.spring.datasource.TargetPools", true, loader);
    }

    private void check(ClassReader file) throws ReflectiveOperationException {
        boolean extendsSeata = Stream.concat(Stream.of(file.getSuperName()), Arrays.stream(file.getInterfaces()))
                .anyMatch(name -> name.startsWith(SEATA));
        if (extendsSeata) {
            checkImplemented(load(file.getClassName()));
        }
        char[] buffer = new char[file.getMaxStringLength()];
        for (int index = 1; index < file.getItemCount(); index++) {
            int offset = file.getItem(index);
            int tag = offset == 0 ? 0 : file.readByte(offset - 1); // a long or a double leaves an entry unused
            if (tag < FIELD || tag > INTERFACE_METHOD) {
                continue;
            }
            String owner = file.readClass(offset, buffer);
            if (owner.startsWith(SEATA) || (extendsSeata && owner.equals(file.getClassName()))) {
                int nameAndType = file.getItem(file.readUnsignedShort(offset + 2));
                checkMember(load(owner), file.readUTF8(nameAndType, buffer) + file.readUTF8(nameAndType + 2, buffer));
            }
        }
    }

    /** Throws if Seata has added an abstract method to a type that the starter implements. */
    private static void checkImplemented(Class<?> type) throws NoSuchMethodException {
        for (Method method : type.getMethods()) {
            if (Modifier.isAbstract(method.getModifiers())) {
                throw new NoSuchMethodException(type.getName() + " lacks " + method);
            }
        }
    }

    private static void checkMember(Class<?> owner, String signature) throws NoSuchMethodException {
        Stream<String> constructors =
                Arrays.stream(owner.getDeclaredConstructors()).map(c -> "<init>" + Type.getConstructorDescriptor(c));
        if (Stream.concat(constructors, members(owner)).noneMatch(signature::equals)) {
            throw new NoSuchMethodException(owner.getName() + "." + signature);
        }
    }

    /** Returns the name and descriptor of each method and field, including the inherited ones. */
    private static Stream<String> members(Class<?> type) {
        Stream<String> methods =
                Arrays.stream(type.getDeclaredMethods()).map(m -> m.getName() + Type.getMethodDescriptor(m));
        Stream<String> fields =
                Arrays.stream(type.getDeclaredFields()).map(f -> f.getName() + Type.getDescriptor(f.getType()));
        Stream<Class<?>> parents = Stream.concat(Stream.of(type.getSuperclass()), Arrays.stream(type.getInterfaces()));
        return Stream.concat(
                Stream.concat(methods, fields), parents.filter(Objects::nonNull).flatMap(Linkage::members));
    }

    private Class<?> load(String internalName) throws ClassNotFoundException {
        return Class.forName(internalName.replace('/', '.'), false, loader);
    }
}
