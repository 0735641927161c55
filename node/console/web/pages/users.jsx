import { change, path, request, requireUnused } from "../api.js";
import { useSession } from "../session.js";
import { Action, Delete } from "../ui/action.jsx";
import { Field } from "../ui/form.jsx";
import { Badges, Heading } from "../ui/layout.jsx";
import { PagedTable } from "../ui/table.jsx";

/**
 * A user that is written without a password loses it, so an edit sends its hash back.
 * @param {string} name
 */
async function storedPassword(name) {
    const { password_hash, hashing_algorithm } = await (await request("GET", path`users/${name}`)).json();
    return { password_hash, hashing_algorithm };
}

/** Adds a user, or edits the given one. @param {{user?: User}} props */
function EditUser({ user }) {
    /** @param {import("../ui/form.jsx").Form} form */
    async function run(form) {
        const name = user?.name ?? form.text("name");
        const password = form.text("password");
        if (password !== form.text("repeated")) {
            throw new Error("The two passwords differ.");
        }
        if (!user) {
            await requireUnused(path`users/${name}`);
        }
        const credentials = password ? { password } : await storedPassword(name);
        await change("PUT", path`users/${name}`, { tags: form.words("tags"), ...credentials });
        return user ? `Saved ${name}.` : `Added ${name}. Give it permissions next.`;
    }
    return (
        <Action
            label={user ? "Edit" : "Add user"}
            title={user ? `Edit ${user.name}` : "Add a user"}
            verb="Save"
            tone={user ? undefined : "primary"}
            run={run}
        >
            {!user && <Field label="Name" name="name" required />}
            <Field
                label="Password"
                name="password"
                type="password"
                autoComplete="new-password"
                required={!user}
                hint={user && "Leave it empty to keep the password."}
            />
            <Field label="Password again" name="repeated" type="password" autoComplete="new-password" />
            <Field
                label="Tags"
                name="tags"
                defaultValue={user?.tags.join(", ")}
                hint="For the console: management, policymaker, monitoring or administrator."
            />
        </Action>
    );
}

export function UsersPage() {
    const { user: me } = useSession();
    /** @type {import("../ui/table.jsx").Column<User>[]} */
    const columns = [
        { label: "Name", sort: "name", cell: (u) => <b>{u.name}</b> },
        { label: "Tags", cell: (u) => <Badges words={u.tags} /> },
        {
            label: "",
            cell: (u) =>
                !u.tags.includes("protected") && (
                    <>
                        <EditUser user={u} />
                        <Delete what={`user ${u.name}`} target={path`users/${u.name}`}>
                            Its permissions are removed and its connections are closed.
                            {u.name === me && <b> This is you, so you will be logged out.</b>}
                        </Delete>
                    </>
                ),
        },
    ];
    return (
        <>
            <Heading title="Users">
                <EditUser />
            </Heading>
            <PagedTable
                source="users"
                fields="name,tags"
                columns={columns}
                identify={(u) => [u.name]}
                empty="There are no users."
            />
        </>
    );
}
