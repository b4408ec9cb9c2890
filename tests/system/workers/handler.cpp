// A handler for AWS's C++ client. It follows the orders that orders.py describes, and finds them by
// their names: the payload is JSON as Python writes it, and its texts have no escapes.
#include <aws/lambda-runtime/runtime.h>
#include <unistd.h>

#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <string>
#include <vector>

using namespace aws::lambda_runtime;

static std::vector<std::string> kept;

// It returns the member's value without quotes, or `otherwise` when there is no such member.
static std::string member(std::string const &json, std::string const &name,
                          std::string const &otherwise = "")
{
    size_t at = json.find('"' + name + "\": ");
    if (at == std::string::npos)
        return otherwise;
    at += name.size() + 4;
    if (json[at] == '"')
        return json.substr(at + 1, json.find('"', at + 1) - at - 1);
    return json.substr(at, json.find_first_of(",}", at) - at);
}

static void follow(std::string const &orders)
{
    FILE *to = member(orders, "to") == "stderr" ? stderr : stdout;
    std::string tag = member(orders, "tag", "line");
    for (int n = 0, lines = std::stoi(member(orders, "lines", "0")); n < lines; n++)
        fprintf(to, "%s %d\n", tag.c_str(), n);
    fflush(to);
    if (member(orders, "pause") == "true")
        system("exec sleep 86399");
    if (double seconds = std::stod(member(orders, "sleep", "0")))
        usleep(seconds * 1e6);
    if (size_t mib = std::stoul(member(orders, "allocate", "0")))
        kept.emplace_back(mib << 20, 'k');
    if (member(orders, "crash") == "true")
        raise(SIGSEGV);
    if (!member(orders, "exit").empty())
        exit(std::stoi(member(orders, "exit")));
}

static invocation_response handle(invocation_request const &request)
{
    static int count;
    std::string const &orders = request.payload;
    count++;
    follow(orders);
    std::string message = member(orders, "throw");
    if (!message.empty())
        return invocation_response::failure(message, member(orders, "type", "Error"), message);
    if (member(orders, "echo") == "true")
        return invocation_response::success(orders, "application/json");
    return invocation_response::success("{\"count\": " + std::to_string(count) + ", \"n\": " +
                                            member(orders, "n", "null") + ", \"id\": \"" +
                                            request.request_id + "\"}",
                                        "application/json");
}

int main()
{
    puts("init");
    follow(getenv("INIT") ? getenv("INIT") : "");
    run_handler(handle);
}
